package accounts

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// Template keys of the emails about organizations.
const (
	mailOperatorOrg       = "sysadmin-organization-activation"
	mailOperatorOrgActive = "sysadmin-organization-activated"
	mailOrgConfirmation   = "organization-confirmation"
	mailOrgConfirmed      = "organization-confirmed"
	mailOrgActivated      = "organization-activated"
)

// MayRegister returns an error if public registration is disabled and the caller is not the
// superuser. It does not apply to accounts that the members of an organization create for other
// people.
func (c *Call) MayRegister() error {
	if c.accounts.Config.PublicRegistration || c.Req.Principal.Kind == auth.Superuser {
		return nil
	}
	return bad("public registration is disabled; only the superuser can register organizations and administrators")
}

// MayCreateOrganization is like [Call.MayRegister], but also rate-limits attempts to register an
// organization name that is already in use. Until the rate limit is reached, it returns nil even
// for a duplicate name, which the state machine rejects later.
func (c *Call) MayCreateOrganization(name string) error {
	if err := c.MayRegister(); err != nil || c.Req.Principal.Kind == auth.Superuser {
		return err
	}
	ctx := c.Req.Context()
	if err := c.accounts.nameProbes.Check(ctx); err != nil {
		return err
	}
	_, err := c.Directory.AnyOrganization(ctx, name)
	if fault.Is(err, fault.Management) { // No organization has this name.
		return nil
	}
	if err == nil {
		c.accounts.nameProbes.Count(ctx)
	}
	return err
}

// MayUseOrganization returns an error if an organization still awaits approval or confirmation,
// unless the caller is the superuser. This check is needed in addition to the one at sign-in,
// because an admin user who can already sign in may create another organization.
func (s *Accounts) MayUseOrganization(ctx context.Context, p *auth.Principal, id entity.ID) error {
	if s.Config.Registration.OrganizationsOpen() || p.Kind == auth.Superuser || id.IsZero() {
		return nil
	}
	org, err := s.dir.Organization(ctx, id.String())
	if err == nil && !org.Activated {
		err = fault.New(fault.ForbiddenOperation, "organization %q must be activated before it can be used", org.Name)
	}
	return err
}

// AdmitOrganization adds the approval, confirmation or notification emails for a new organization
// to the outbox. If isNew is true, the owner's account is also new, and the owner's registration
// emails are added as well.
func (o *Outbox) AdmitOrganization(org *directory.Organization, owner *directory.Account, isNew bool) {
	if r := &o.c.accounts.Config.Registration; isNew && (owner.Activated || !r.AdminsOpen()) {
		t, err := o.c.signUpRules()
		if err != nil {
			o.err = err
		}
		o.startActivation(o.c.mailSubject(owner, org.ID), t)
	}
	o.admitOrganization(org, []*directory.Account{owner})
}

// admitOrganization adds an organization's approval or confirmation emails to the outbox. If the
// organization needs neither, it adds the activation notice instead. It reports whether the
// organization can be activated immediately.
func (o *Outbox) admitOrganization(org *directory.Organization, owners []*directory.Account) (active bool) {
	r := &o.c.accounts.Config.Registration
	switch {
	case r.ApproveOrganizations:
		if to := operator(firstNonBlank(r.OrganizationOperator, r.Operator)); to != nil {
			o.send(mailOperatorOrg, to, map[string]string{
				"organization_name": org.Name, "organization_owners": addresses(owners), "activation_url": o.organizationLink(org),
			})
		}
		o.send(mailOrgConfirmed, recipientsOf(owners), map[string]string{"organization_name": org.Name})
	case r.ConfirmOrganizations:
		o.send(mailOrgConfirmation, recipientsOf(owners), map[string]string{
			"organization_name": org.Name, "confirmation_url": o.organizationLink(org),
		})
		o.notifyOperatorOfOrganization(org, owners)
	default:
		o.notifyOperatorOfOrganization(org, owners)
		return true
	}
	return false
}

func (o *Outbox) organizationLink(org *directory.Organization) string {
	return o.link(entity.Token{
		Kind: entity.PrincipalOrgClient, Principal: org.ID, Purpose: entity.TokenActivate, Workflow: org.ID,
	}, "/management/organizations/"+org.ID.String()+"/_activate")
}

func (o *Outbox) notifyOperatorOfOrganization(org *directory.Organization, owners []*directory.Account) {
	if r := &o.c.accounts.Config.Registration; r.NotifyOfOrganizations {
		o.send(mailOperatorOrgActive, operator(firstNonBlank(r.OrganizationOperator, r.Operator)), map[string]string{
			"organization_name": org.Name, "organization_owners": addresses(owners),
		})
	}
}

// addresses returns the email addresses of up to 20 admin users as a comma-separated list.
func addresses(admins []*directory.Account) string {
	const maxListed = 20
	var list []string
	for i, a := range admins {
		if i == maxListed {
			list = append(list, "…")
			break
		}
		list = append(list, a.Email)
	}
	return strings.Join(list, ", ")
}

// serveActivateOrganization handles the link that the operator follows to approve an organization.
func serveActivateOrganization(c *Call) (*wire.Response, error) {
	return c.followOrganization(&linkPage{action: "activate organization", view: "management.organizations.organization.activate"})
}

// serveConfirmOrganization handles the confirmation link that was sent to an organization's owner.
func serveConfirmOrganization(c *Call) (*wire.Response, error) {
	return c.followOrganization(&linkPage{action: "confirm organization", view: "management.organizations.organization.confirm", confirm: true})
}

func (c *Call) followOrganization(l *linkPage) (*wire.Response, error) {
	if err := c.readLink(l); err != nil {
		return nil, err
	}
	l.subject, l.workflow = pages.Organization, c.workflow()
	token, ok, err := c.accounts.readLinkToken(c.Req.Context(), l.token)
	if err != nil {
		return nil, err
	}
	if !ok || c.Org == nil || !token.is(entity.Management, entity.PrincipalOrgClient, c.Org.ID, entity.TokenActivate) {
		// An organization's confirmation and activation links use the same kind of token, so report
		// an invalid token as an activation error in both cases.
		l.confirm = false
		return c.linkFailed(l)
	}
	if form, err := c.requireSubmission(l); form != nil || err != nil {
		return form, err
	}
	if !c.Org.Activated {
		if err := c.activateOrganization(c.Org, c.wantsNotification()); err != nil {
			return nil, err
		}
	}
	return c.linkSucceeded(l, false)
}

// maxOpsPerCommand is the maximum number of additional operations that activateOrganization
// combines into one command.
const maxOpsPerCommand = 60

// activateOrganization activates an organization. It also activates the members, unless they must
// confirm their email addresses or need a separate approval.
func (c *Call) activateOrganization(org *directory.Organization, notify bool) error {
	members, err := c.Directory.Members(c.Req.Context(), org.ID)
	if err != nil {
		return err
	}
	o := c.Outbox()
	o.notifyOperatorOfOrganization(org, members)
	if notify {
		o.send(mailOrgActivated, recipientsOf(members), map[string]string{"organization_name": org.Name})
	}
	// Activate the organization's members as well, except in two cases. If admin users must confirm
	// their email addresses, each member must still do so. If admin users need the operator's
	// approval but organizations do not, activating the members would let an owner bypass that
	// approval by confirming the organization.
	if r := &c.accounts.Config.Registration; !r.ConfirmAdmins && (!r.ApproveAdmins || r.ApproveOrganizations) {
		for _, m := range members {
			if !m.Activated {
				o.Add(setFlags(admins.rules, m.ID, "activated"))
			}
		}
	}
	if o.err != nil {
		o.refund()
		return o.err
	}
	first := setFlags(command.Organizations(), org.ID, "activated")
	for {
		n := min(len(o.ops), maxOpsPerCommand)
		if _, err := c.ProposeIn(entity.Management, o.now, first, o.ops[:n]...); err != nil {
			return err
		}
		if o.ops = o.ops[n:]; len(o.ops) == 0 {
			return nil
		}
	}
}

// serveReactivateOrganization resends an organization's activation emails, or activates the
// organization if no approval or confirmation is required.
func serveReactivateOrganization(c *Call) (*wire.Response, error) {
	if err := c.sendUnauthenticatedEmail("activation", c.workflow(), func() error { return c.restartOrganizationActivation(c.Org) }); err != nil {
		return nil, err
	}
	return wire.Management("reactivate organization"), nil
}

func (c *Call) restartOrganizationActivation(org *directory.Organization) error {
	members, err := c.Directory.Members(c.Req.Context(), org.ID)
	if err != nil {
		return err
	}
	o := c.Outbox()
	switch active := o.admitOrganization(org, members); {
	case !active:
		return o.flush()
	case org.Activated:
		return nil
	}
	return c.activateOrganization(org, c.accounts.Config.Registration.NotifyAdmins)
}
