// Package quotas serves the routes that set storage quotas and report usage. The state machine
// counts the usage and enforces the quotas.
package quotas

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Install adds the routes for quotas and usage.
func Install(h *ext.Host) { h.AddRoutes(routes()...) }

// routes returns the routes for quotas and usage.
func routes() []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.App + "/quota", Handle: showQuota, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the storage quotas and usage of an application, in bytes. " +
			"A quota of 0 is unlimited. While `counting` is true, usage is incomplete and quotas are not enforced.",
		Response: route.Result[quotaResponse]{},
	}, {
		Pattern: "PUT " + route.App + "/quota", Handle: setQuota, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "quota.update",
		Doc: "Updates the storage quotas of an application. Omitted quotas are unchanged, and 0 removes a quota. Only the superuser " +
			"can set `bytes`.",
		Request: quotaRequest{}, Response: route.Result[quotaResponse]{},
		Example: `{"bytes": 1073741824, "userBytes": 10485760}`,
	}, {
		Pattern: "GET " + route.App + "/quota/users/{who}", Handle: showUserUsage, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the number of bytes that count against the storage quota of one user.",
		Response: route.Result[userUsage]{},
	}}
}

// quotaResponse is the representation of an application's quotas and usage.
type quotaResponse struct {
	Bytes       int64 `json:"bytes" doc:"quota of the application"`
	UserBytes   int64 `json:"userBytes" doc:"quota of each user"`
	Used        int64 `json:"used" doc:"bytes in use"`
	UsedByFiles int64 `json:"usedByFiles" doc:"part of used that files occupy"`
	Counting    bool  `json:"counting" doc:"whether the usage is still incomplete"`

	Allowances map[string]allowance `json:"allowances,omitempty" doc:"separate limits on the data that used omits; present if there is a quota"`
}

// allowance is the representation of a [tables.Allowance].
type allowance struct {
	Bytes uint64 `json:"bytes" doc:"limit"`
	Used  uint64 `json:"used" doc:"bytes in use; for outcomes and journals, only those of the newer half"`
}

// UsedAllowances returns the bytes that an application with a quota uses of each allowance.
func UsedAllowances(v *storage.View, app entity.AppID) (map[tables.Allowance]uint64, error) {
	details, _, err := tables.DetailsHead.In(app).Get(v)
	used := map[tables.Allowance]uint64{tables.OutcomeBytes: details.Bytes}
	err = errors.Join(err,
		tables.Each(v, tables.ResponseShards.In(app), func(_ byte, shard entity.ResponseTable) { used[tables.IdempotencyBytes] += shard.Bytes }),
		tables.Each(v, tables.AllowanceUsage.In(app), func(a byte, n int64) { used[tables.Allowance(a)] = uint64(max(n, 0)) }))
	return used, err
}

// readAllowances returns the allowances of an application that has a quota, by name.
func readAllowances(v *storage.View, app entity.AppID, quota int64) (map[string]allowance, error) {
	used, err := UsedAllowances(v, app)
	all := map[string]allowance{}
	for a := tables.OutcomeBytes; a <= tables.LastAllowance; a++ {
		all[a.String()] = allowance{Bytes: a.Limit(quota), Used: used[a]}
	}
	return all, err
}

func showQuota(c *route.Call) (*wire.Response, error) {
	if err := c.InitializeApp(); err != nil {
		return nil, err
	}
	var quota quotaResponse
	err := c.Read(c.App.Number, func(v *storage.View) error {
		u, enabled, err := tables.Usage.In(c.App.Number).Get(v)
		if err != nil {
			return err
		}
		quota = quotaResponse{Bytes: u.Quota, UserBytes: u.UserQuota, Used: u.Bytes, UsedByFiles: u.FileBytes, Counting: !enabled || u.Counting()}
		if u.Quota != 0 {
			quota.Allowances, err = readAllowances(v, c.App.Number, u.Quota)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management(c.Req.Action()+" quota").Field("data", quota), nil
}

func setQuota(c *route.Call) (*wire.Response, error) {
	body, err := c.Req.Object()
	if err != nil {
		return nil, err
	}
	op, err := parseQuota(body)
	if err != nil {
		return nil, err
	}
	var changes []string
	if op.Bytes != nil {
		changes = append(changes, fmt.Sprint("bytes=", *op.Bytes))
	}
	if op.UserBytes != nil {
		changes = append(changes, fmt.Sprint("userBytes=", *op.UserBytes))
	}
	c.Req.Audit.Detail = strings.Join(changes, " ")
	if op.Bytes != nil && c.Req.Principal.Kind != auth.Superuser {
		return nil, fault.New(fault.ForbiddenOperation, `only the superuser can set the application's quota ("bytes")`)
	}
	if err := c.InitializeApp(); err != nil {
		return nil, err
	}
	if _, err := c.ProposeIn(c.App.Number, 0, op); err != nil {
		return nil, err
	}
	return showQuota(c)
}

// parseQuota parses the body of a request that changes quotas. A null value removes a quota.
func parseQuota(body jsontext.Value) (op command.SetQuota, err error) {
	for key, value := range body.Members() {
		if strings.EqualFold(key, "access_token") {
			continue
		}
		if err := fault.CheckKnown("quota", key, "bytes", "userBytes"); err != nil {
			return op, err
		}
		var n int64
		if string(value) != "null" {
			if n, err = strconv.ParseInt(string(value), 10, 64); err != nil || n < 0 || n > entity.MaxQuota {
				return op, fault.New(fault.IllegalArgument, "quota %s must be an integer between 0 and %d", key, int64(entity.MaxQuota))
			}
		}
		if key == "bytes" {
			op.Bytes = &n
		} else {
			op.UserBytes = &n
		}
	}
	return op, nil
}

func showUserUsage(c *route.Call) (*wire.Response, error) {
	if err := c.InitializeApp(); err != nil {
		return nil, err
	}
	user, err := c.Directory.FindAccount(c.Req.Context(), c.App.Number, c.Segment("who"))
	if err != nil {
		return nil, err
	}
	if user == nil {
		return nil, fault.New(fault.ServiceResourceNotFound, "user %q not found", fault.Ellipsize(c.Segment("who"), 100))
	}
	var used int64
	err = c.Read(c.App.Number, func(v *storage.View) (err error) {
		used, _, err = tables.UserUsage.In(c.App.Number).Get(v, user.ID)
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("get user usage").Field("data", userUsage{Used: used}), nil
}
