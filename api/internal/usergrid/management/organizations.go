package management

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/activation"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/adminusers"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func showOrganization(c *route.Call) (*wire.Response, error) {
	org, err := c.Directory.Describe(c.Req.Context(), c.Org.ID, directory.WithMembers)
	if err != nil {
		return nil, err
	}
	return wire.Management("").Field("organization", org.Object()), nil
}

// deleteOrganization marks an organization and its applications as deleted, and schedules the purge
// of their data.
func (h *Handlers) deleteOrganization(c *route.Call) (*wire.Response, error) {
	confirmation := c.Req.Query("confirm_organization_identifier")
	if !casefold.Equal(confirmation, c.Org.Name) && !strings.EqualFold(confirmation, c.Org.ID.String()) {
		return nil, illegalArgument("confirm_organization_identifier must be the name or UUID of organization %q", c.Org.Name)
	}
	lock, err := h.restoreLockOp(c, command.Organizations(), c.Org.ID)
	if err != nil {
		return nil, err
	}
	activity, err := h.organizationActivity(c, "delete", "deleted an organization named")
	if err != nil {
		return nil, err
	}
	purgeAt, err := h.purgeTime(c)
	if err != nil {
		return nil, err
	}
	op := command.DeleteOrganization{Organization: c.Org.ID, PurgeAt: purgeAt}
	if _, err := c.Propose(op, append(activity, lock)...); err != nil {
		return nil, err
	}
	return organizationResponse(c, "delete organization"), nil
}

// restoreOrganization restores a deleted organization and generates a new client secret for it.
func (h *Handlers) restoreOrganization(c *route.Call) (*wire.Response, error) {
	if err := h.checkRestorePassword(c, c.Org.Lock); err != nil {
		return nil, err
	}
	secret, err := c.Directory.NewClientSecret(auth.OwnerOrganization, c.Org.ID)
	if err != nil {
		return nil, err
	}
	activity, err := h.organizationActivity(c, "restore", "restored an organization named")
	if err != nil {
		return nil, err
	}
	if _, err := c.Propose(command.RestoreOrganization{Organization: c.Org.ID, Secret: secret.Value}, activity...); err != nil {
		return nil, err
	}
	return organizationResponse(c, "restore organization"), nil
}

// organizationActivity returns the commands that record an activity about the request's
// organization.
func (h *Handlers) organizationActivity(c *route.Call, verb, sentence string) ([]command.Op, error) {
	e := organizationEvent(c.Org)
	e.verb, e.sentence = verb, sentence
	return h.activityOps(c, e)
}

func organizationResponse(c *route.Call, action string) *wire.Response {
	return wire.Management(action).Field("status", "ok").Field("data", organizationReference{UUID: c.Org.ID.String(), Name: c.Org.Name})
}

func listOrganizations(c *route.Call) (*wire.Response, error) {
	limit, err := strconv.Atoi(c.Req.Query("limit"))
	if err != nil || limit <= 0 {
		limit = 10
	}
	var after uint64
	if cursor := c.Req.Query("cursor"); cursor != "" {
		if after, err = strconv.ParseUint(cursor, 36, 64); err != nil {
			return nil, illegalArgument("invalid cursor for this listing")
		}
	}
	ctx := c.Req.Context()
	orgs, next, err := c.Directory.Organizations(ctx, c.Req.Query("deleted") == "true", entity.Seq(after), min(limit, 1000))
	if err != nil {
		return nil, err
	}
	list := make([]directory.OrganizationObject, 0, len(orgs))
	for _, o := range orgs {
		apps, err := c.Directory.Applications(ctx, o.ID, false)
		if err != nil {
			return nil, err
		}
		obj := directory.NewOrganizationObject(o, false)
		obj.Applications = directory.ApplicationIDsByName(apps)
		list = append(list, obj)
	}
	resp := wire.Management("").Field("organizations", list).Field("count", len(list))
	if next > 0 {
		resp.Field("cursor", strconv.FormatUint(uint64(next), 36))
	}
	return resp, nil
}

// checkOrganizationName validates the name of an organization. The name must be a valid path
// segment and must not be reserved by a route. It also must not consist only of dots, because
// clients would resolve it as a relative path.
func checkOrganizationName(name string) error {
	switch {
	case name == "":
		return illegalArgument("The organization parameter was missing")
	case wire.Reserved(name), strings.Trim(name, ".") == "":
		return illegalArgument("organization name %q is reserved", name)
	}
	return directory.CheckName("organization", name)
}

func (h *Handlers) createOrganization(c *route.Call) (*wire.Response, error) {
	isSuperuser := c.Req.Principal.Kind == auth.Superuser
	kind, err := c.Req.Kind()
	if err != nil {
		return nil, err
	}
	if kind == wire.NoBody {
		return nil, illegalArgument("The organization parameter was missing: send it in a form or JSON body")
	}
	a := wire.Args{Req: c.Req}
	name := a.Get("organization")
	email := a.Get("email")
	password := a.Exact("password")
	if a.Err != nil {
		return nil, a.Err
	}
	if err := c.Directory.Respell(c.Req.Context(), entity.Management, &email); err != nil {
		return nil, err
	}
	if err := checkOrganizationName(name); err != nil {
		return nil, err
	}
	if email == "" {
		return nil, illegalArgument("The email parameter was missing")
	}
	n, err := h.newOrganization(c, name)
	if err != nil {
		return nil, err
	}
	var owner *directory.Account
	if isSuperuser && strings.TrimSpace(password) == "" {
		owner, err = c.Directory.AccountBy(c.Req.Context(), entity.Management, "email", email)
		if err != nil {
			return nil, err
		}
		if owner == nil {
			return nil, illegalArgument("password is required to create administrator %q", email)
		}
		err = h.Accounts.RequireOwnerOf(owner, email)
	} else {
		r := &h.Accounts.Config.Registration
		n.op.Owner, owner, err = adminusers.Applicant(h.Accounts.NewCall(c), email, password, r.OrganizationsOpen(), "organization", "properties")
	}
	if err != nil {
		return nil, err
	}
	org, owner, err := h.commitOrganization(c, n, owner)
	if err != nil {
		return nil, err
	}
	ownerObject, err := c.Directory.DescribeAdmin(c.Req.Context(), owner)
	if err != nil {
		return nil, err
	}
	return wire.Management("new organization").Field("status", "ok").Field("data", createdOrganization{ownerObject, directory.NewOrganizationObject(org, true)}), nil
}

// createAdminOrganization creates an additional organization for an existing administrator,
// including the organization's sandbox application.
func (h *Handlers) createAdminOrganization(c *route.Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	name := a.Get("organization")
	if a.Err != nil {
		return nil, a.Err
	}
	if name == "" {
		return nil, fault.New(fault.Management, "Organization not specified.")
	}
	if err := checkOrganizationName(name); err != nil {
		return nil, err
	}
	if c.Req.Principal.ID != c.Admin.ID {
		if err := h.Accounts.RequireOwnerOf(c.Admin, c.Segment("user")); err != nil {
			return nil, err
		}
	}
	n, err := h.newOrganization(c, name)
	if err != nil {
		return nil, err
	}
	org, _, err := h.commitOrganization(c, n, c.Admin)
	if err != nil {
		return nil, err
	}
	return wire.Management("new organization for user").Field("data", directory.NewOrganizationObject(org, true)), nil
}

// pendingOrganization is an organization that is about to be created.
type pendingOrganization struct {
	op  *command.CreateOrganization // if op.Owner is nil, the owner is an existing administrator
	org *directory.Organization
}

// commitOrganization atomically creates an organization with its owner, sandbox, activity and
// outgoing emails.
func (h *Handlers) commitOrganization(c *route.Call, n *pendingOrganization, owner *directory.Account) (*directory.Organization, *directory.Account, error) {
	if n.op.Owner == nil {
		n.op.OwnerID = owner.ID
	}
	o := h.Accounts.NewCall(c).Outbox()
	activation.AdmitOrganization(o, n.org, owner, n.op.Owner != nil)
	created := organizationEvent(n.org)
	o.Add(created.createCommand(owner, []entity.ID{owner.ID}, c.Now()))
	for _, op := range h.choiceOps(n.op.Application) {
		o.Add(op)
	}
	out, err := o.ProposeIn(entity.Management, *n.op)
	if err != nil {
		return nil, nil, err
	}
	org, owner, err := directory.DecodeCreatedOrganization(out)
	c.Org = org
	return org, owner, err
}

// newOrganization prepares a new organization and its first application, choosing their IDs and
// client secrets.
func (h *Handlers) newOrganization(c *route.Call, name string) (*pendingOrganization, error) {
	if err := adminusers.MayCreateOrganization(h.Accounts.NewCall(c), name); err != nil {
		return nil, err
	}
	if casefold.Contains(h.cfg.ReservedOrganizations, name) && c.Req.Principal.Kind != auth.Superuser {
		return nil, fault.New(fault.IllegalArgument,
			"organization name %.100q is reserved by functions-orgs or mail-template-orgs; create the organization as the superuser, or before you list it", name)
	}
	if err := h.Accounts.NewCall(c).MayAddRecord(command.Organizations().Collection, h.cfg.MaxOrganizations); err != nil {
		return nil, err
	}
	app, err := h.newApplication(h.cfg.SandboxName, true)
	if err != nil {
		return nil, err
	}
	properties, err := organizationProperties(c)
	if err != nil {
		return nil, err
	}
	active := h.Accounts.Config.Registration.OrganizationsOpen()
	record := directory.Fields{}
	record.Set("name", name)
	record.Set("activated", active)
	if c.Req.Principal.Kind == auth.Superuser {
		record.Set(directory.CreatedBySuperuser, true)
	}
	if err := record.SetCustom(directory.WithoutEmpty(properties)); err != nil {
		return nil, err
	}
	e := record.Entity()
	secret, err := c.Directory.NewClientSecret(auth.OwnerOrganization, e.ID)
	if err != nil {
		return nil, err
	}
	e.Credentials = []command.Credential{secret}
	return &pendingOrganization{
		op:  &command.CreateOrganization{Organization: e, Name: name, Application: &app},
		org: &directory.Organization{ID: e.ID, Name: name, Activated: active},
	}, nil
}

// organizationProperties returns the "properties" object of a JSON request body, or nil if the body
// has no such object.
func organizationProperties(c *route.Call) (map[string]json.RawMessage, error) {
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
	all, err := directory.Members(text)
	if err != nil {
		return nil, err
	}
	p := all["properties"]
	switch {
	case len(p) == 0, string(p) == "null":
		return nil, nil
	case p[0] != '{':
		return nil, fault.New(fault.JSONMapping, "properties must be a JSON object")
	}
	return directory.CustomProperties(p)
}

// updateOrganization merges the request's properties into the organization's custom properties.
func (h *Handlers) updateOrganization(c *route.Call) (*wire.Response, error) {
	resp := wire.Management("put").RawField("params", c.Req.AppendParams(nil))
	kind, err := c.Req.Kind()
	if err != nil {
		return resp, err
	}
	if kind == wire.NoBody {
		return resp, nil
	}
	if _, err := c.Req.ObjectText(); err != nil {
		return nil, err
	}
	if err := adminusers.RejectSuspension(h.Accounts.NewCall(c), c.Org.Activated); err != nil {
		return nil, err
	}
	properties, err := organizationProperties(c)
	if err != nil {
		return resp, err
	}
	if len(properties) == 0 {
		return resp, nil
	}
	patch := directory.Fields{}
	if err := patch.SetCustom(properties); err != nil {
		return nil, err
	}
	done, err := c.Directory.AdmitPatch(c.Req.Context(), command.Organizations().Collection, c.Org.ID, patch.JSON())
	if err != nil {
		return nil, err
	}
	defer done()
	_, err = c.Propose(command.UpdateEntity{Rules: command.Organizations(), Target: command.Target{ID: c.Org.ID}, Patch: patch.JSON()})
	return resp, err
}

func organizationCredentials(c *route.Call) (*wire.Response, error) {
	return credentials(c, command.Organizations().Collection, auth.OwnerOrganization, c.Org.ID,
		"get organization client credentials", "generate organization client credentials")
}

// credentials returns the ID and secret of an OAuth client. For a POST request, it rotates the
// secret first.
func credentials(c *route.Call, collection string, owner auth.Owner, id entity.ID, get, generate string) (resp *wire.Response, err error) {
	action := get
	var generated []byte
	if c.Req.Method() == "POST" {
		action = generate
		if generated, err = rotateSecret(c, collection, owner, id); err != nil {
			return nil, err
		}
	}
	// Return the stored secret rather than the one just generated. If this request is a retry, the
	// secret from the first attempt is still in effect.
	secret, _, err := c.Directory.ClientSecret(c.Req.Context(), c.Req.Principal, id, generated)
	if err != nil {
		return nil, err
	}
	return wire.Management(action).Field("credentials", credentialsObject{auth.ClientID(owner, id), secret}), nil
}

// rotateSecret replaces a client secret and revokes the tokens obtained with the old one. It
// returns the new secret in encrypted form.
func rotateSecret(c *route.Call, collection string, owner auth.Owner, id entity.ID) ([]byte, error) {
	secret, err := c.Directory.NewClientSecret(owner, id)
	if err != nil {
		return nil, err
	}
	op := command.SetCredential{Collection: collection, Owner: id, Credential: secret, RevokeTokens: true}
	if caller := c.Req.Principal; caller.Secret.Client == id {
		// When a client rotates its own secret, require the stored secret to still be the one that
		// the client authenticated with. Otherwise, a request that was authenticated just before an
		// administrator rotated the secret could obtain a new secret and regain access.
		if _, op.Expect, err = c.Directory.ClientSecret(c.Req.Context(), caller, id, nil); err != nil {
			return nil, err
		}
	}
	_, err = c.Propose(op)
	return secret.Value, err
}
