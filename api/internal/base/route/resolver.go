package route

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Accounts provides the checks that depend on the settings for registration.
type Accounts interface {
	// MayUseOrganization returns an error if an organization is still awaiting activation.
	MayUseOrganization(ctx context.Context, p *auth.Principal, org entity.ID) error
	// MayLookUp returns an error if a member of c.Org has looked up too many other accounts.
	MayLookUp(c *Call, name string) error
}

// Resolver looks up callers and the names in paths, and enforces the policies of routes. It is safe
// for concurrent use.
type Resolver struct {
	Cluster        cluster.Node
	Directory      *directory.Directory
	Accounts       Accounts
	RevealAccounts bool // whether public routes reveal that an account does not exist
}

// Serve authorizes a request that matches e, and calls the route's handler. Unless the route is
// [Unauthenticated], the request must have been authenticated.
func (r *Resolver) Serve(e *Entry, req *wire.Request) (_ *wire.Response, err error) {
	c := &Call{Req: req, Cluster: r.Cluster, Directory: r.Directory, route: e}
	switch {
	case e.Allow.Has(Unauthenticated), e.Allow.Has(Operators) && req.Monitoring:
		return e.Handle(c)
	case e.InApp && req.App.ID == entity.ManagementID && !e.Flags.Has(AppMayBeManagement):
		// Even a public route must not treat administrators as the users of an application.
		_, err := req.Principal.In(req.App.Application)
		return nil, err
	case e.Flags.Has(ActsOnGet) && req.Head():
		return nil, wire.NoRoute(true)
	}
	if !e.Flags.Has(AppTraffic) {
		req.TreatNullAsEmpty()
		defer func() { c.describeTarget(err == nil) }()
	}
	if !e.InApp {
		// Resolve the path even for a rejected key, so that the organization's audit log gets the event.
		err = c.Resolve()
	}
	if err := c.checkClient(); err != nil {
		return nil, err
	}
	if err != nil {
		return nil, err
	}
	if err := r.authorize(c); err != nil {
		return nil, err
	}
	if err := e.checkInput(req); err != nil {
		return nil, err
	}
	return e.Handle(c)
}

// authorize checks that the caller may use the route. It reports an unknown name only after that
// check, so callers cannot probe for names. By default, public routes respond identically whether
// or not the account exists.
func (r *Resolver) authorize(c *Call) error {
	if err := c.checkClass(); err != nil {
		return err
	}
	switch p, allow := c.Req.Principal, c.route.Allow; {
	case p.AnonymousUser && !allow.Has(Public|AnonymousUsers):
		return fault.New(fault.Unauthorized, "this endpoint is not available to anonymous users")
	case allow.Has(Public|CheckedByHandler) && p.Kind != auth.Superuser && !r.RevealAccounts,
		allow.Has(Invited) && !c.managesOrg():
		return nil
	case allow.Has(Self) && c.Org != nil && c.notFound == nil && !c.route.Flags.Has(OrgMayBeInactive):
		return r.Accounts.MayUseOrganization(c.Req.Context(), p, c.Org.ID)
	case allow.Has(Members|Invited) && c.Org != nil:
		if err := r.authorizeMember(c); err != nil {
			return err
		}
		if c.route.Flags.Has(UserMayBeUnknown) {
			return nil
		}
	}
	return c.notFound
}

// authorizeMember rejects a caller that manages c.Org if the organization is awaiting activation,
// or if the path names an administrator whom the caller may not look up.
func (r *Resolver) authorizeMember(c *Call) error {
	if !c.route.Flags.Has(OrgMayBeInactive) {
		if err := r.Accounts.MayUseOrganization(c.Req.Context(), c.Req.Principal, c.Org.ID); err != nil {
			return err
		}
	}
	if user := c.Segment("user"); user != "" {
		return r.Accounts.MayLookUp(c, user)
	}
	return nil
}

// Authenticate verifies the credentials in a request and stores the principal in req.Principal. It
// returns an error for invalid credentials, even if the route does not require credentials.
func (r *Resolver) Authenticate(req *wire.Request, c directory.Credentials) error {
	p, err := r.Directory.Authenticate(req.Context(), c)
	if err != nil {
		if rejection := fault.ClientError(err); rejection != nil {
			s := r.Directory.RejectedSignIn(req.Context(), c)
			// An endpoint function can define its own credentials.
			s.Failure = rejection.Code
			if !req.Function || !s.As.ID.IsZero() {
				req.Audit.SignIn = s
			}
		}
		return err
	}
	req.Principal = p
	req.Identify()
	req.Audit.SignIn = wire.SignIn{} // An earlier attempt may have failed on a stale replica.
	return nil
}

// Resolve looks up an application. The organization and the application can each be given by name
// or UUID.
func (r *Resolver) Resolve(ctx context.Context, organization, application string) (*wire.Application, error) {
	a, err := r.Directory.Application(ctx, organization, application)
	if err != nil {
		return nil, err
	}
	return a.Detached, nil
}

// ResolveID looks up an application by UUID.
func (r *Resolver) ResolveID(ctx context.Context, id entity.ID) (*wire.Application, error) {
	a, err := r.Directory.ApplicationByID(ctx, id)
	if err != nil {
		return nil, err
	}
	return a.Detached, nil
}

// Access returns the permissions that a principal has in an application.
func (r *Resolver) Access(ctx context.Context, p *auth.Principal, app *wire.Application) (auth.Access, error) {
	if err := r.Accounts.MayUseOrganization(ctx, p, app.Organization); err != nil {
		return auth.Access{}, err
	}
	return r.Directory.Access(ctx, p, &app.Application, app.Number)
}

// CheckOpenAccess calls [directory.Directory.CheckOpenAccess].
func (r *Resolver) CheckOpenAccess(ctx context.Context, p *auth.Principal, app *wire.Application, isLocal func() bool) error {
	return r.Directory.CheckOpenAccess(ctx, p, app, isLocal)
}
