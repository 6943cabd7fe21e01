package adminusers

import (
	"encoding/json"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/emailaddress"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/passwords"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// serveShowAdmin responds with an admin user, the user's organizations and an access token.
func serveShowAdmin(c *accounts.Call) (*wire.Response, error) {
	shallow := c.Req.Query("shallow") == "true"
	detail := directory.WithMembers
	if shallow {
		detail = directory.WithApplications
	}
	list, more, err := c.Directory.OrganizationsOf(c.Req.Context(), c.Admin, detail)
	if err != nil {
		return nil, err
	}
	object, err := c.Directory.DescribeAdmin(c.Req.Context(), c.Admin)
	if err != nil {
		return nil, err
	}
	object.Organizations = directory.OrganizationObjectsByName(list, shallow)
	object.OrganizationsTruncated = more
	switch {
	case c.Req.InSession(): // Omit the token, because the portal's session token must be sent only in its cookie.
	case c.Req.Principal.Token != "":
		object.Token = c.Req.Principal.Token
	default: // The request used Basic authentication, so issue a new token.
		if step, err := c.NextStep(c.Admin); err != nil {
			return nil, err
		} else if step != accounts.StepNone { // Omit the token, because it would bypass the second factor.
			break
		}
		if err := c.RecheckBasicAuth(); err != nil {
			return nil, err
		}
		g, err := c.Accounts.IssueToken(c.Req.Context(), c.Admin, c.Accounts.Config.MaxTokenMillis)
		if err != nil {
			return nil, err
		}
		object.Token = g.Token
	}
	return wire.Management("get admin user").Field("status", "ok").Field("data", object), nil
}

// serveCreateAdmin registers an admin user.
func serveCreateAdmin(c *accounts.Call) (*wire.Response, error) {
	if err := c.MayRegister(); err != nil {
		return nil, err
	}
	a := wire.Args{Req: c.Req}
	email := c.Name(&a, "email")
	password := a.Exact("password")
	if a.Err != nil {
		return nil, a.Err
	}
	if email == "" {
		return nil, accounts.BadRequest("email form parameter is required")
	}
	return registerAdmin(c, email, password, func(*accounts.Outbox, *accounts.MailSubject) {})
}

// registerAdmin creates an admin user from the request parameters, sends the registration emails
// and responds with the new user. addOps can add more commands and emails to the same atomic
// change.
func registerAdmin(c *accounts.Call, email, password string, addOps func(*accounts.Outbox, *accounts.MailSubject)) (*wire.Response, error) {
	item, admin, err := Applicant(c, email, password, true)
	if err != nil {
		return nil, err
	}
	t, err := c.SignUpRules()
	if err != nil {
		return nil, err
	}
	o := c.Outbox()
	p := c.MailSubject(admin, c.Workflow())
	if err := o.CountAdmin(admin.ID); err != nil {
		return nil, err
	}
	o.StartActivation(p, t)
	addOps(o, p)
	out, err := o.ProposeIn(entity.Management, command.CreateEntities{Rules: accounts.AdminRealm.Rules, Items: []command.NewEntity{*item}})
	if err != nil {
		return nil, err
	}
	if c.Admin, err = accounts.AccountOf(entity.Management, &out); err != nil {
		return nil, err
	}
	return adminResponse(c, "create user", c.Admin)
}

// adminResponse returns a management response that contains an admin user.
func adminResponse(c *accounts.Call, action string, a *directory.Account) (*wire.Response, error) {
	object, err := c.Directory.DescribeAdmin(c.Req.Context(), a)
	return wire.Management(action).Field("status", "ok").Field("data", map[string]any{"user": object}), err
}

// adminFields lists the body fields that are never stored as custom properties. It includes the
// privilege flags, which a request body must not be able to set.
var adminFields = []string{"username", "name", "email", "activated", "confirmed", "disabled", "adminuser", "uuid", "applicationid", "type", "superuser", "invite", "proven", accounts.MFACodeParam}

// Applicant builds a new admin user from the request parameters. It returns the entity to create
// and the corresponding account. JSON fields that are neither built in nor listed in exclude become
// custom properties. active is false if the user must also wait for an organization.
func Applicant(c *accounts.Call, email, password string, active bool, exclude ...string) (*command.NewEntity, *directory.Account, error) {
	a := wire.Args{Req: c.Req}
	admin := &directory.Account{
		App: entity.Management, Username: accounts.FirstNonBlank(c.Name(&a, "username"), email), Name: accounts.FirstNonBlank(a.Get("name"), email), Email: email, DeliveryEmail: email,
		Activated: active,
	}
	if a.Err != nil {
		return nil, nil, a.Err
	}
	if err := c.Accounts.MayClaim(c.Req, entity.Management, admin.Username, email); err != nil {
		return nil, nil, err
	}
	if err := c.MayAddAdmin(); err != nil {
		return nil, nil, err
	}
	properties, err := customProperties(c, exclude)
	if err != nil {
		return nil, nil, err
	}
	t, err := c.SignUpRules()
	if err != nil {
		return nil, nil, err
	}
	item, err := c.Accounts.NewAdmin(c.Req.Context(), admin, t, password, properties)
	return item, admin, err
}

// customProperties returns the fields of a JSON body that are in neither adminFields nor exclude.
func customProperties(c *accounts.Call, exclude []string) (map[string]json.RawMessage, error) {
	kind, err := c.Req.Kind()
	if err != nil {
		return nil, err
	}
	if kind != wire.JSONBody {
		return nil, nil
	}
	text, err := c.Req.ObjectText()
	if err != nil {
		return nil, err
	}
	return directory.CustomProperties(text, slices.Concat(adminFields, exclude)...)
}

// serveUpdateAdmin handles a PUT request that updates an admin user.
func serveUpdateAdmin(c *accounts.Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	username := c.Name(&a, "username")
	name := a.Get("name")
	email := c.Name(&a, "email")
	old := a.Exact("oldpassword")
	next := a.Exact("newpassword")
	password := a.Exact("password")
	kind, err := c.Req.Kind()
	switch {
	case a.Err != nil:
		return nil, a.Err
	case err != nil:
		return nil, err
	case kind == wire.NoBody:
		return nil, accounts.BadRequest("missing JSON request body")
	}
	if err := RejectSuspension(c, c.Admin.Activated); err != nil {
		return nil, err
	}
	properties, err := customProperties(c, []string{"organizations", "token", "properties", "displayEmailAddress", "htmldisplayEmailAddress"})
	if err != nil {
		return nil, err
	}
	patch, err := adminPatch(c, username, name, email)
	if err == nil {
		err = patch.SetCustom(properties)
	}
	if err != nil {
		return nil, err
	}
	if err := c.Accounts.MayRename(c.Req, entity.Management, c.Admin, username, email); err != nil {
		return nil, err
	}
	then, err := emailaddress.AdminEditOps(c, username, email, patch)
	if err != nil {
		return nil, err
	}
	done, err := c.Directory.AdmitPatch(c.Req.Context(), command.Admins().Collection, c.Admin.ID, patch.JSON())
	if err != nil {
		return nil, err
	}
	defer done()
	switch {
	case old != "" && next != "":
		if err := passwords.SetPassword(c, entity.Management, c.Admin.ID.String(), passwords.NewPassword{Old: old, New: next, Token: c.Req.Principal.Token}); err != nil {
			return nil, err
		}
	case old != "" || next != "":
		return nil, accounts.BadRequest("oldpassword and newpassword must be set together; nothing was changed")
	case password != "":
		// A "password" field is allowed if it equals the current password, because clients may
		// resend the whole object that they registered with.
		_, unchanged, err := c.Accounts.VerifySecret(c.Req.Context(), entity.Management, c.Admin.ID.String(), entity.CredentialPassword, password)
		if err != nil {
			return nil, err
		}
		if !unchanged {
			return nil, accounts.BadRequest("cannot change the password with this request; use PUT /management/users/{user}/password (nothing was changed)")
		}
	}
	if len(patch) > 0 || len(then) > 0 {
		update := command.UpdateEntity{Rules: command.Admins(), Target: command.Target{ID: c.Admin.ID}, Patch: patch.JSON()}
		cmd := command.Command{App: entity.Management, Op: accounts.FollowedBy(update, then), Session: entities.SessionOf(c.Req)}
		if _, err := c.Run(command.Unrestricted(), cmd); err != nil {
			return nil, err
		}
	}
	return wire.Management("update user info"), nil
}

// RejectSuspension returns an error if the superuser sends "activated": false for an admin user or
// organization that is active. Ignoring the field would suggest that access has ended.
func RejectSuspension(c *accounts.Call, active bool) error {
	args := wire.Args{Req: c.Req}
	if active && c.Req.Principal.Kind == auth.Superuser && args.Get("activated") == "false" {
		return accounts.BadRequest("cannot set activated to false for an admin user or organization; remove the member or delete the organization instead (nothing was changed)")
	}
	return nil
}

// adminPatch validates the non-empty arguments and returns a patch that sets them.
func adminPatch(c *accounts.Call, username, name, email string) (directory.Fields, error) {
	patch := directory.Fields{}
	if username != "" && username != c.Admin.Username {
		if err := accounts.CheckAdminUsername(username); err != nil {
			return nil, err
		}
		if c.Admin.Superuser() {
			return nil, accounts.BadRequest("cannot rename the superuser; change the superuser-name setting instead")
		}
		patch.Set("username", username)
	}
	if email != "" {
		if err := accounts.CheckEmail(email); err != nil {
			return nil, err
		}
		patch.Set("email", email)
	}
	if len(name) > directory.MaxName {
		return nil, accounts.BadRequest("name must be at most %d bytes long (got %d)", directory.MaxName, len(name))
	}
	if name != "" {
		patch.Set("name", name)
	}
	return patch, nil
}

// serveAdminPassword handles PUT and POST requests that change an admin user's password. The old
// password authorizes the request; see [mayOmitOldPassword] for the superuser.
func serveAdminPassword(c *accounts.Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	old := a.Exact("oldpassword")
	next := a.Exact("newpassword")
	if old == "" {
		old = a.Exact("password")
	}
	if a.Err != nil {
		return nil, a.Err
	}
	super, err := mayOmitOldPassword(c)
	if err != nil {
		return nil, err
	}
	if super && next == "" {
		next = old
	}
	if old == "" && !super {
		return nil, accounts.BadRequest("oldpassword is required")
	}
	if next == "" {
		return nil, accounts.BadRequest("newpassword is required")
	}
	// If the user is unknown, append a NUL byte so that the name matches no account, and check the
	// password anyway. The attempt then takes the usual time and counts toward throttling.
	who := c.Who + "\x00"
	if c.Admin != nil {
		who = c.Admin.ID.String()
	}
	if err := passwords.SetPassword(c, entity.Management, who, passwords.NewPassword{Old: old, New: next, Force: super, Token: c.Req.Principal.Token}); err != nil {
		return nil, err
	}
	return wire.Management("set user password"), nil
}

// mayOmitOldPassword reports whether the caller can set the password of c.Admin without knowing it.
// Usergrid lets the superuser do so even for its own account. Because a token can be stolen, that
// requires a recent sign-in here, and an account without a second factor.
func mayOmitOldPassword(c *accounts.Call) (bool, error) {
	if c.Administers() || c.Req.Principal.Kind != auth.Superuser {
		return c.Administers(), nil
	}
	step, err := c.NextStep(c.Admin)
	if err != nil {
		return false, err
	}
	if step != accounts.StepNone {
		return false, nil
	}
	return c.CheckRecentSignIn(c.Admin)
}

// serveAdminOrganizations lists an admin user's organizations. Query parameters select deleted
// organizations or pending invitations instead.
func serveAdminOrganizations(c *accounts.Call) (*wire.Response, error) {
	var (
		list []*directory.Organization
		more bool
		err  error
	)
	switch invited, deleted := c.Req.Query("invited") == "true", c.Req.Query("deleted") == "true"; {
	case invited && deleted:
		err = accounts.BadRequest(`parameters "invited" and "deleted" cannot be combined`)
	case invited:
		list, err = c.Directory.InvitedTo(c.Req.Context(), c.Admin)
	case deleted:
		list, more, err = c.Directory.DeletedOrganizationsOf(c.Req.Context(), c.Admin.ID, directory.MaxListedOrganizations)
	default:
		var memberships []directory.Membership
		memberships, more, err = c.Directory.Memberships(c.Req.Context(), c.Admin.ID, directory.WithoutLists, directory.MaxListedOrganizations)
		for i := range memberships {
			list = append(list, memberships[i].Organization)
		}
	}
	if err != nil {
		return nil, err
	}
	names := make(map[string]string, len(list))
	for _, o := range list {
		names[o.Key()] = o.ID.String()
	}
	resp := wire.Management("get user management").Field("data", names)
	if more {
		resp.Field("organizationsTruncated", true)
	}
	return resp, nil
}

// MayCreateOrganization is like [accounts.Call.MayRegister], but also rate-limits attempts to
// register an organization name that is already in use. Until the rate limit is reached, it returns
// nil even for a duplicate name, which the state machine rejects later.
func MayCreateOrganization(c *accounts.Call, name string) error {
	if err := c.MayRegister(); err != nil {
		return err
	}
	if c.Req.Principal.Kind == auth.Superuser {
		return nil
	}
	ctx := c.Req.Context()
	if err := c.Accounts.NameProbes.Check(ctx); err != nil {
		return err
	}
	_, err := c.Directory.AnyOrganization(ctx, name)
	if fault.Is(err, fault.Management) { // No organization has this name.
		return nil
	}
	if err == nil {
		c.Accounts.NameProbes.Count(ctx)
	}
	return err
}
