package providers

import (
	"cmp"
	"encoding/json"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// showProviders lists the identity providers of an application, without their secrets.
func (h *handlers) showProviders(c *route.Call) (*wire.Response, error) {
	all, _, err := ProviderSettings(c.Req.Context(), h.Accounts, c.App.ID)
	if err != nil {
		return nil, err
	}
	parsed := map[string]*Provider{}
	for name, settings := range all {
		if parsed[name], err = readProvider(c, name, settings); err != nil {
			return nil, err
		}
	}
	return wire.Management("get signin provider configuration").Field("data", parsed), nil
}

// setProvider stores an application's settings for an identity provider. The settings do not appear
// in the application entity.
func (h *handlers) setProvider(c *route.Call) (*wire.Response, error) {
	name, err := ProviderName(c.Req.Query("provider_key"))
	if err != nil {
		return nil, err
	}
	settings, err := providerFromBody(c)
	if err != nil {
		return nil, err
	}
	parsed, err := readProvider(c, name, settings)
	if err == nil {
		err = h.CheckProvider(c.Req.Context(), parsed)
	}
	if err != nil {
		return nil, err
	}
	err = h.changeProviders(c, func(all directory.Fields) error {
		all[name] = settings
		return nil
	})
	if err != nil {
		return nil, err
	}
	c.Req.Audit.Detail = name
	return wire.Management("post signin provider configuration").Field("status", "ok").Field("data", map[string]*Provider{name: parsed}), nil
}

// readProvider parses a provider's settings and adds the redirect URI that administrators must
// register with the provider.
func readProvider(c *route.Call, name string, settings []byte) (*Provider, error) {
	p, err := ReadProvider(name, settings)
	if err != nil {
		return nil, err
	}
	if p.Issuer != "" {
		p.RedirectURI = returnAddress(cmp.Or(c.App.BaseURL, c.Req.BaseURL()), c.App.OrganizationName, c.App.Name, name)
	}
	return p, nil
}

// providerFromBody reads a provider's settings from the request body.
func providerFromBody(c *route.Call) (json.RawMessage, error) {
	body, err := c.Req.Object()
	if err != nil {
		return nil, err
	}
	for key, value := range body.Members() {
		if value.IsObject() || (value.IsArray() && key != "client_ids") {
			err = accounts.BadRequest("setting %q must be a string, a number or a boolean", fault.Ellipsize(key, 100))
		}
	}
	if err != nil {
		return nil, err
	}
	all, err := directory.Members(body, "access_token")
	if err != nil {
		return nil, err
	}
	return directory.Fields(all).JSON(), nil
}

// removeProvider deletes an application's settings for a provider, so that the server-wide settings
// apply again.
func (h *handlers) removeProvider(c *route.Call) (*wire.Response, error) {
	name, err := ProviderName(c.Req.Query("provider_key"))
	if err != nil {
		return nil, err
	}
	err = h.changeProviders(c, func(all directory.Fields) error {
		if all[name] == nil {
			return fault.New(fault.EntityNotFound, "identity provider %s is not configured for this application", name)
		}
		delete(all, name)
		return nil
	})
	if err != nil {
		return nil, err
	}
	c.Req.Audit.Detail = name
	return wire.Management("delete signin provider configuration").Field("status", "ok"), nil
}

func (h *handlers) changeProviders(c *route.Call, edit func(all directory.Fields) error) error {
	return ChangeProviders(c.Req.Context(), h.Accounts, c.App.ID, func(op command.Op) error {
		_, err := c.Propose(op)
		return err
	}, edit)
}
