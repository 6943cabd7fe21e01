package directory

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Identity returns the administrator's identity for the audit log. It returns the zero value if a
// is nil.
func (a *Account) Identity() wire.Identity {
	switch {
	case a == nil:
		return wire.Identity{}
	case a.Superuser():
		return wire.Identity{Kind: auth.Superuser, ID: a.ID, Name: a.Username}
	}
	return wire.Identity{Kind: auth.Admin, ID: a.ID, Name: a.Username}
}

// IdentifyClient returns the identity of an organization's or application's client for the audit
// log. It returns the zero value if there is no such client.
func (d *Directory) IdentifyClient(ctx context.Context, kind auth.Kind, id entity.ID) (as wire.Identity, err error) {
	if kind == auth.OrgClient {
		var org *Organization
		if org, err = d.Organization(ctx, id.String()); err == nil {
			as = wire.Identity{Kind: kind, ID: id, Name: org.Name, Organization: org.ID}
		}
	} else if id != entity.ManagementID {
		var app *Application
		if app, err = d.ApplicationByID(ctx, id); err == nil {
			as = wire.Identity{Kind: kind, ID: id, Name: app.FullName(), Organization: app.Organization}
		}
	}
	if fault.ClientError(err) != nil {
		err = nil
	}
	return as, err
}

// ClientSignIn describes an attempt to sign in with a client ID, for the audit log. If the lookup
// fails, the client counts as unknown.
func (d *Directory) ClientSignIn(ctx context.Context, clientID string) wire.SignIn {
	s := wire.SignIn{Method: "client_credentials"}
	switch owner, id, _ := auth.ParseClientID(strings.TrimSpace(clientID)); owner {
	case auth.OwnerOrganization:
		s.As, _ = d.IdentifyClient(ctx, auth.OrgClient, id)
	case auth.OwnerApplication:
		s.As, _ = d.IdentifyClient(ctx, auth.AppClient, id)
	}
	return s
}

// RejectedSignIn describes credentials that [Directory.Authenticate] has rejected, for the audit
// log. It returns the zero value for an access token, because presenting one is not a sign-in.
func (d *Directory) RejectedSignIn(ctx context.Context, c Credentials) wire.SignIn {
	h := parseAuthorization(c.Authorization)
	switch _, _, isClient := auth.ParseClientID(strings.TrimSpace(h.name)); {
	case c.AccessToken != "", h.bearer != "":
		return wire.SignIn{}
	case !h.basic:
		return d.ClientSignIn(ctx, c.ClientID)
	case isClient:
		return d.ClientSignIn(ctx, h.name)
	}
	s := wire.SignIn{Method: "basic"}
	if a, err := d.FindAccount(ctx, entity.Management, entity.SuperuserID.String()); err == nil && a != nil && casefold.Equal(a.Username, h.name) {
		s.As = a.Identity()
	}
	return s
}
