package management

import (
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// showRates returns the rate limits of an application or organization.
func showRates(c *route.Call) (*wire.Response, error) {
	rates := c.Org.Rates
	if c.App != nil {
		rates = c.App.Rates
	}
	return wire.Management(c.Req.Action()+" rate limits").Field("data", rates), nil
}

// changeRates updates the rate limits of an application or organization. Omitted limits are
// unchanged, and 0 or null removes a limit.
func changeRates(c *route.Call) (*wire.Response, error) {
	v, err := c.Req.Object()
	if err != nil {
		return nil, err
	}
	patch := directory.Fields{}
	for key, value := range v.Members() {
		property := map[string]string{
			"address": directory.RateOfAddress, "user": directory.RateOfUser, "all": directory.RateOfAll,
		}[key]
		n, parseErr := strconv.Atoi(string(value))
		switch {
		case strings.EqualFold(key, "access_token"):
		case property == "":
			err = illegalArgument("unknown rate limit %q; must be address, user or all", fault.Ellipsize(key, 100))
		case string(value) == "null", parseErr == nil && n == 0:
			patch[property] = []byte("null")
		case parseErr != nil || n < 0 || n > wire.MaxRate:
			err = illegalArgument("rate limit %s must be an integer between 0 and %d requests per second", key, wire.MaxRate)
		default:
			patch[property] = []byte(value)
		}
	}
	if err != nil {
		return nil, err
	}
	rules := command.Organizations()
	id := c.Org.ID
	if c.App != nil {
		rules = command.Applications()
		id = c.App.ID
	}
	if len(patch) > 0 {
		if _, err := c.Propose(command.UpdateEntity{Rules: rules, Target: command.Target{ID: id}, Patch: patch.JSON()}); err != nil {
			return nil, err
		}
	}
	if err := c.Resolve(); err != nil { // Reload the records to get the new limits.
		return nil, err
	}
	return showRates(c)
}
