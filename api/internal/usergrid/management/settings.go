package management

import (
	"encoding/json"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// Limits on an organization's settings.
const (
	maxSettingBytes = 2048 // maximum size of a setting's value, in bytes
	maxSettings     = 200
)

// maySet reports whether name is an allowed organization setting.
func (h *Handlers) maySet(c *route.Call, name string) bool {
	switch name {
	case directory.SettingBaseURL, directory.SettingConnections, directory.SettingOperator:
		return true
	}
	return len(name) <= directory.MaxName && h.cfg.SettingPrefix != "" && strings.HasPrefix(name, h.cfg.SettingPrefix)
}

// serverSettings returns the server-wide defaults of the organization settings.
func (h *Handlers) serverSettings(c *route.Call) map[string]string {
	all := map[string]string{
		directory.SettingBaseURL: c.Req.BaseURL(), directory.SettingConnections: "all", directory.SettingOperator: h.Accounts.Config.Registration.AdminApprover(),
	}
	for name, address := range h.Accounts.Config.Views {
		all["usergrid.view."+name] = address
	}
	return all
}

// showSettings returns an organization's configuration.
func (h *Handlers) showSettings(c *route.Call) (*wire.Response, error) {
	wanted := func(string) bool { return true }
	if items := strings.TrimSpace(c.Req.Query("items")); items != "" && items != "*" {
		list := strings.Split(items, ",")
		for i := range list {
			list[i] = strings.TrimSpace(list[i])
		}
		wanted = func(name string) bool { return slices.Contains(list, name) }
	}
	own := map[string]string{}
	defaults := map[string]string{}
	for name, value := range h.serverSettings(c) {
		if wanted(name) {
			defaults[name] = value
		}
	}
	for name, value := range c.Org.Settings {
		if wanted(name) {
			own[name] = value
		}
	}
	resp := wire.Management("get organization configuration")
	if c.Req.Query("separate_defaults") == "true" {
		return resp.Field("orgConfiguration", own).Field("defaults", defaults), nil
	}
	for name, value := range own {
		defaults[name] = value
	}
	return resp.Field("configuration", defaults), nil
}

// changeSettings merges the request's settings into an organization's configuration. An empty value
// resets a setting to the server's default.
func (h *Handlers) changeSettings(c *route.Call) (*wire.Response, error) {
	v, err := c.Req.Object()
	if err != nil {
		return nil, err
	}
	sent, invalid := map[string]string{}, []string(nil)
	for name, value := range v.Members() {
		text, isString := value.Text()
		switch {
		case strings.EqualFold(name, "access_token"):
		case !h.maySet(c, name) || !isString || !validSetting(name, text):
			invalid = append(invalid, name)
		default:
			sent[name] = text
		}
	}
	if len(invalid) > 0 {
		slices.Sort(invalid)
		text, err := json.Marshal(invalid[:min(len(invalid), 20)])
		if err != nil {
			return nil, err
		}
		return nil, illegalArgument("unknown or invalid organization settings: %s", text)
	}
	if len(sent)+len(c.Org.Settings) > maxSettings {
		return nil, illegalArgument("organization must have at most %d settings", maxSettings)
	}
	if base, err := url.Parse(sent[directory.SettingBaseURL]); err == nil && h.CheckAPIName != nil {
		if err := h.CheckAPIName(c.Req.Context(), base.Host); err != nil {
			return nil, err
		}
	}
	patch := directory.Fields{}
	for name, value := range sent {
		patch.SetSetting(name, value)
	}
	if len(patch) > 0 {
		if _, err := c.Propose(command.UpdateEntity{Rules: command.Organizations(), Target: command.Target{ID: c.Org.ID}, Patch: patch.JSON()}); err != nil {
			return nil, err
		}
	}
	result := sent
	if c.Req.Query("only_changed") != "true" {
		org, err := c.Directory.Organization(c.Req.Context(), c.Org.ID.String())
		if err != nil {
			return nil, err
		}
		result = h.serverSettings(c)
		for name, value := range org.Settings {
			result[name] = value
		}
	}
	return wire.Management("put organization configuration").Field("configuration", result), nil
}

// validSetting reports whether value is valid for the named setting. Redirect targets and base URLs
// for links must be HTTP or HTTPS URLs.
func validSetting(name, value string) bool {
	switch {
	case value == "":
		return true
	case len(value) > maxSettingBytes || strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r == 0x7f }):
		return false
	case name == directory.SettingConnections:
		return slices.Contains([]string{"none", "in", "out", "all"}, value)
	case name == directory.SettingOperator:
		return auth.IsPlausibleEmail(value)
	}
	return strings.HasPrefix(value, "https://") || strings.HasPrefix(value, "http://")
}
