package activation

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Template keys of the emails about organizations.
const (
	mailOperatorOrg       = "sysadmin-organization-activation"
	mailOperatorOrgActive = "sysadmin-organization-activated"
	mailOrgConfirmation   = "organization-confirmation"
	mailOrgConfirmed      = "organization-confirmed"
	mailOrgActivated      = "organization-activated"
)

// AdmitOrganization adds the approval, confirmation or notification emails for a new organization
// to the outbox. If isNew is true, the owner's account is also new, and the owner's registration
// emails are added as well.
func AdmitOrganization(o *accounts.Outbox, org *directory.Organization, owner *directory.Account, isNew bool) {
	if r := &o.Call.Accounts.Config.Registration; isNew && (owner.Activated || !r.AdminsOpen()) {
		t, err := o.Call.SignUpRules()
		if err != nil {
			o.Err = err
		}
		o.StartActivation(o.Call.MailSubject(owner, org.ID), t)
	}
	admitOrganization(o, org, []*directory.Account{owner})
}

// admitOrganization adds an organization's approval or confirmation emails to the outbox. If the
// organization needs neither, it adds the activation notice instead. It reports whether the
// organization can be activated immediately.
func admitOrganization(o *accounts.Outbox, org *directory.Organization, owners []*directory.Account) (active bool) {
	r := &o.Call.Accounts.Config.Registration
	switch {
	case r.ApproveOrganizations:
		if to := accounts.Operator(accounts.FirstNonBlank(r.OrganizationOperator, r.Operator)); to != nil {
			o.Send(mailOperatorOrg, to, map[string]string{
				"organization_name": org.Name, "organization_owners": addresses(owners), "activation_url": organizationLink(o, org),
			})
		}
		o.Inform(mailOrgConfirmed, accounts.RecipientsOf(owners), map[string]string{"organization_name": org.Name})
	case r.ConfirmOrganizations:
		o.Send(mailOrgConfirmation, accounts.RecipientsOf(owners), map[string]string{
			"organization_name": org.Name, "confirmation_url": organizationLink(o, org),
		})
		notifyOperatorOfOrganization(o, org, owners)
	default:
		notifyOperatorOfOrganization(o, org, owners)
		return true
	}
	return false
}

func organizationLink(o *accounts.Outbox, org *directory.Organization) string {
	return o.Link(entity.Token{
		Kind: entity.PrincipalOrgClient, Principal: org.ID, Purpose: entity.TokenActivate, Workflow: org.ID,
	}, "/management/organizations/"+org.ID.String()+"/_activate")
}

func notifyOperatorOfOrganization(o *accounts.Outbox, org *directory.Organization, owners []*directory.Account) {
	if r := &o.Call.Accounts.Config.Registration; r.NotifyOfOrganizations {
		o.Inform(mailOperatorOrgActive, accounts.Operator(accounts.FirstNonBlank(r.OrganizationOperator, r.Operator)), map[string]string{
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
func serveActivateOrganization(c *accounts.Call) (*wire.Response, error) {
	return followOrganization(c, &linkPage{action: "activate organization", view: "management.organizations.organization.activate"})
}

// serveConfirmOrganization handles the confirmation link that was sent to an organization's owner.
func serveConfirmOrganization(c *accounts.Call) (*wire.Response, error) {
	return followOrganization(c, &linkPage{action: "confirm organization", view: "management.organizations.organization.confirm", confirm: true})
}

func followOrganization(c *accounts.Call, l *linkPage) (*wire.Response, error) {
	if err := readLink(c, l); err != nil {
		return nil, err
	}
	l.subject, l.workflow = pages.Organization, c.Workflow()
	token, ok, err := c.Accounts.ReadLinkToken(c.Req.Context(), l.token)
	if err != nil {
		return nil, err
	}
	if !ok || c.Org == nil || !token.Is(entity.Management, entity.PrincipalOrgClient, c.Org.ID, entity.TokenActivate) {
		// An organization's confirmation and activation links use the same kind of token, so report
		// an invalid token as an activation error in both cases.
		l.confirm = false
		return linkFailed(c, l)
	}
	if form, err := requireSubmission(c, l); form != nil || err != nil {
		return form, err
	}
	if !c.Org.Activated {
		if err := activateOrganization(c, c.Org, c.WantsNotification()); err != nil {
			return nil, err
		}
	}
	return linkSucceeded(c, l, false)
}

// maxOpsPerCommand is the maximum number of additional operations that activateOrganization
// combines into one command.
const maxOpsPerCommand = 60

// activateOrganization activates an organization. It also activates the members, unless they must
// confirm their email addresses or need a separate approval.
func activateOrganization(c *accounts.Call, org *directory.Organization, notify bool) error {
	members, err := c.Directory.Members(c.Req.Context(), org.ID)
	if err != nil {
		return err
	}
	o := c.Outbox()
	notifyOperatorOfOrganization(o, org, members)
	if notify {
		o.Inform(mailOrgActivated, accounts.RecipientsOf(members), map[string]string{"organization_name": org.Name})
	}
	// Activate the organization's members as well, except in two cases. If admin users must confirm
	// their email addresses, each member must still do so. If admin users need the operator's
	// approval but organizations do not, activating the members would let an owner bypass that
	// approval by confirming the organization.
	if r := &c.Accounts.Config.Registration; !r.ConfirmAdmins && (!r.ApproveAdmins || r.ApproveOrganizations) {
		for _, m := range members {
			if !m.Activated {
				o.Add(setFlags(accounts.AdminRealm.Rules, m.ID, "activated"))
			}
		}
	}
	if o.Err != nil {
		o.Refund()
		return o.Err
	}
	first := setFlags(command.Organizations(), org.ID, "activated")
	for {
		n := min(len(o.Ops), maxOpsPerCommand)
		if _, err := c.ProposeIn(entity.Management, o.Now, first, o.Ops[:n]...); err != nil {
			return err
		}
		o.Ops = o.Ops[n:]
		if len(o.Ops) == 0 {
			return nil
		}
	}
}

// serveReactivateOrganization resends an organization's activation emails, or activates the
// organization if no approval or confirmation is required.
func serveReactivateOrganization(c *accounts.Call) (*wire.Response, error) {
	if err := SendUnauthenticatedEmail(c, "activation", c.Workflow(), func() error { return restartOrganizationActivation(c, c.Org) }); err != nil {
		return nil, err
	}
	return wire.Management("reactivate organization"), nil
}

func restartOrganizationActivation(c *accounts.Call, org *directory.Organization) error {
	members, err := c.Directory.Members(c.Req.Context(), org.ID)
	if err != nil {
		return err
	}
	o := c.Outbox()
	switch active := admitOrganization(o, org, members); {
	case !active:
		return o.Flush()
	case org.Activated:
		return nil
	}
	return activateOrganization(c, org, c.Accounts.Config.Registration.NotifyAdmins)
}
