package branding

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// showBranding returns the branding of an application.
func showBranding(c *route.Call) (*wire.Response, error) {
	b, err := accounts.BrandingOf(c.App)
	if err != nil {
		return nil, err
	}
	return wire.Management("get application branding").Field("data", b), nil
}

// setBranding replaces the branding of an application.
func setBranding(s *accounts.Accounts, c *route.Call) (*wire.Response, error) {
	text, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	if jsontext.First(text) != '{' {
		return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	var b accounts.Branding
	if err := schema.DecodeStrictly(text, &b); err != nil {
		return nil, err
	}
	patch, err := Patch(c.Req.Context(), s, &c.App.Application, &b)
	if err != nil {
		return nil, err
	}
	if _, err := c.Propose(command.UpdateEntity{Rules: command.Applications(), Target: command.Target{ID: c.App.ID}, Patch: patch.JSON()}); err != nil {
		return nil, err
	}
	return wire.Management("put application branding").Field("data", b), nil
}
