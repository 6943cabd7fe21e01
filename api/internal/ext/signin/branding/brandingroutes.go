package branding

import (
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// MemoryFactor is the memory that a request needs for each byte of a branding as JSON.
const MemoryFactor = 8

// StoredMemory returns the memory to reserve for reading the branding of app, in bytes. The size of
// compressed templates is unknown, so it assumes the maximum.
func StoredMemory(app *directory.Application) int {
	if !app.HasEmails {
		return 0
	}
	return MemoryFactor * maxTemplatesBytes
}

// showBranding returns the branding of an application.
func showBranding(c *route.Call) (*wire.Response, error) {
	if err := c.Req.Reserve(StoredMemory(c.App)); err != nil {
		return nil, err
	}
	b, err := accounts.BrandingOf(c.App)
	if err != nil {
		return nil, err
	}
	return wire.Management("get application branding").Field("data", b), nil
}

// setBranding replaces the branding of an application.
func setBranding(h *ext.Host, c *route.Call) (*wire.Response, error) {
	text, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	if jsontext.First(text) != '{' {
		return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	if err := c.Req.Reserve(MemoryFactor * len(text)); err != nil {
		return nil, err
	}
	var b accounts.Branding
	if err := schema.DecodeStrictly(text, &b); err != nil {
		return nil, err
	}
	allow, err := c.App.Redirects()
	if err != nil {
		return nil, err
	}
	if err := CheckLinks(&b, allow); err != nil {
		return nil, err
	}
	patch, err := Patch(c.Req.Context(), h.Accounts, c.App, &b)
	if err != nil {
		return nil, err
	}
	if _, err := c.Propose(command.UpdateEntity{Rules: command.Applications(), Target: command.Target{ID: c.App.ID}, Patch: patch.JSON()}); err != nil {
		return nil, err
	}
	return wire.Management("put application branding").Field("data", b), nil
}
