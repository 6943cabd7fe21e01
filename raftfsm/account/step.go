package account

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
)

// ErrStale rejects an event whose evidence was verified at another revision.
var ErrStale = fault.Replicated(fault.Conflict, "credentials of the account were modified concurrently")

var (
	errMailbox   = fault.Replicated(fault.Conflict, "email address of the account does not allow this change")
	errReauth    = fault.Replicated(fault.ReauthRequired, "this change requires a credential of the account")
	errFactor    = fault.Replicated(fault.MFARequired, "account has a second factor, so this change requires its owner and the mfa_code parameter")
	errStatus    = fault.Replicated(fault.ForbiddenOperation, "only an administrator can change the status of this account")
	errAnonymous = fault.Replicated(fault.ForbiddenOperation,
		"an anonymous user cannot have credentials or an email address; use POST /users/me/_upgrade or link a provider first")
)

// Step returns the state that follows an event, and the effects that must accompany it. If it
// returns an error, nothing may change. It leaves the revision alone, because that is derived from
// the stored password and the last revocation of sessions.
func Step(s State, p Policy, e Event) (State, []Effect, error) { return step(invariants[:], s, p, e) }

// invariant rejects or completes a transition.
type invariant func(*transition) error

// invariants is indexed by the numbers in docs/security.md. An invariant sees the changes of those
// before it.
var invariants = [...]invariant{
	0: evidenceIsCurrent,
	1: proofBindsMailbox,
	2: mailboxAloneClaims,
	3: onlyProofReserves,
	4: sessionIsNotEnough,
	5: recoveryIsComplete,
	6: ownerIsNotified,
	7: suspensionNeedsAdministrator,
	8: signUpFollowsPolicy,
}

// transition is an event that is being applied.
type transition struct {
	Event
	policy    Policy
	old, next State
	effects   []Effect
}

func step(rules []invariant, s State, p Policy, e Event) (State, []Effect, error) {
	t := transition{Event: e, policy: p, old: s, next: s}
	if err := t.apply(); err != nil {
		return s, nil, err
	}
	for _, rule := range rules {
		if err := rule(&t); err != nil {
			return s, nil, err
		}
	}
	return t.next, t.effects, nil
}

func (t *transition) byAdmin() bool      { return t.Evidence.Has(Administrator) }
func (t *transition) lacksFactor() bool  { return t.old.HasFactor && !t.Evidence.Has(SecondFactor) }
func (t *transition) changesEmail() bool { return Differ(t.old.Email, t.next.Email) }
func (t *transition) renames() bool      { return Differ(t.old.Username, t.next.Username) }
func (t *transition) revoke(a Access)    { t.effects = append(t.effects, Effect{Revoke: a}) }
func (t *transition) send(m Message)     { t.effects = append(t.effects, Effect{Send: m}) }

// takesAddressAsName reports whether the new username would keep others from using an address.
func (t *transition) takesAddressAsName() bool {
	return t.renames() && addressIn(t.next.Username) != ""
}

// assignsAddresses reports whether the caller can decide who owns an address.
func (t *transition) assignsAddresses() bool { return t.byAdmin() && !t.Evidence.Has(Function) }

// apply makes the change that the event requests, whether or not the evidence is sufficient.
func (t *transition) apply() error {
	n := &t.next
	switch t.Kind {
	case SignIn, Delete, Release:
	case SignUp:
		if t.old != (State{}) && !t.old.Anonymous {
			return fault.Replicated(fault.Conflict, "account is already registered")
		}
		n.Username = t.Profile.Username
		n.Email = t.Profile.Email
		n.Address = addressIn(t.Profile.Email)
		n.Anonymous = t.Anonymous
		n.SelfNamed = !t.assignsAddresses()
		n.Activated = true
		n.Assigned = !n.SelfNamed
		n.Proven = t.Address != ""
		n.Confirmed = n.Proven || (t.Evidence.Has(Issuer) && n.Address != "")
	case Edit:
		t.edit()
	case Confirm, Approve:
		t.activate()
	case Prove, Recover:
		n.Address = t.Address
		n.Proven = true
		n.Retired = ""
		if t.Kind == Recover && !Same(n.Email, t.Address) { // Cancel the pending change.
			n.Email = t.Address
			if n.AddressTaken {
				n.Email = ""
			}
		}
		// Only activate confirms a pending account, because it also requests the approval.
		n.Confirmed = n.Confirmed || (n.Activated && Same(n.Email, t.Address))
	case Add, Remove:
		if t.Access == Factor {
			n.HasFactor = t.Kind == Add
		}
	default:
		return fault.Replicated(fault.IllegalArgument, "unknown account event %d", t.Kind)
	}
	if n.Anonymous && t.needsRegistration() {
		return errAnonymous
	}
	return nil
}

// needsRegistration reports whether the event adds a way to sign in or an email address, which an
// anonymous account must not have.
func (t *transition) needsRegistration() bool {
	if t.Kind == Add {
		return true
	}
	setsEmail := t.changesEmail() && t.next.Email != ""
	return setsEmail || t.takesAddressAsName()
}

func (t *transition) edit() {
	n := &t.next
	n.Profile = t.Profile
	switch {
	case t.Address != "":
		n.Address = addressIn(t.Address)
		n.Proven = true
		n.Retired = ""
	case n.Address == "" && n.Retired == "" && t.changesEmail():
		n.Address = addressIn(n.Email)
	}
}

func (t *transition) activate() {
	n := &t.next
	n.Confirmed = n.Confirmed || t.Kind != Approve
	n.Activated = n.Activated || t.Kind == Approve || !t.policy.Approve
	switch {
	case *n == t.old: // The link was already used.
	case n.Activated:
		t.send(ActivationNotice)
	default:
		t.send(ApprovalPending)
		t.send(ApprovalLink)
	}
}

// evidenceIsCurrent rejects evidence that a password change or a revocation has overtaken. A
// release is exempt, because the account's holder could otherwise prevent it. For the same reason,
// a revocation does not overtake a recovery that needs only the mailbox.
func evidenceIsCurrent(t *transition) error {
	if t.Revision == t.old.Revision || t.Kind == Release {
		return nil
	}
	if t.byAdmin() && t.Revision == (Revision{}) {
		return nil
	}
	samePassword := [PasswordBytes]byte(t.Revision[:]) == [PasswordBytes]byte(t.old.Revision[:])
	if t.Kind == Recover && samePassword && !t.old.NeedsFactor(t.Address) {
		return nil
	}
	return ErrStale
}

// proofBindsMailbox lets an address become proven only if one request shows both the mailbox and a
// credential, or if an administrator declares it. Only such an address can admit a provider.
func proofBindsMailbox(t *transition) error {
	mailbox := t.Evidence.Has(Mailbox)
	ok := true
	switch t.Kind {
	case SignUp, Edit:
		if t.Address != "" && t.next.Address == "" {
			return fault.Replicated(fault.IllegalArgument, "cannot mark the email address as verified: the account has no valid email address")
		}
		ok = t.Address == "" || (Same(t.Address, t.next.Email) && (t.assignsAddresses() || (mailbox && t.Kind == SignUp)))
	case Confirm:
		ok = mailbox && Same(t.Address, t.old.Email)
	case Prove:
		ok = t.Evidence.Has(Mailbox|Credential) && (Same(t.Address, t.old.Address) || Same(t.Address, t.old.Email))
	case Recover:
		ok = mailbox && Same(t.Address, t.old.Address)
	case Add:
		ok = !mailbox || (t.Access == Link && t.old.Proves(t.Address))
	default:
	}
	if !ok {
		return errMailbox
	}
	return nil
}

// mailboxAloneClaims removes everything that was attached to an account before its address was
// proven, because anyone may have registered it.
func mailboxAloneClaims(t *transition) error {
	if t.Kind == Recover && !t.old.Proven {
		t.revoke(Password | PIN | Passkey | Link | Sessions | Devices)
	}
	return nil
}

// onlyProofReserves lets the owner of a mailbox take its address from an account that has not
// proven it. It also keeps that owner from proving the address for an account that they cannot use.
func onlyProofReserves(t *transition) error {
	n, usable := &t.next, !t.old.Disabled && !t.old.Suspended(t.policy)
	switch t.Kind {
	case Prove:
		if !usable && t.old.Releases(t.Address) {
			return errStatus
		}
	case Edit:
		n.SelfNamed = n.SelfNamed || (!t.assignsAddresses() && (t.takesAddressAsName() || n.Address != t.old.Address))
		n.Assigned = n.Assigned && !n.SelfNamed
	case Recover:
		if t.old.Releases(t.Address) {
			if t.lacksFactor() {
				return errFactor
			}
			n.Proven = usable
			// An admin user who needs no approval can only be waiting for the previous holder's
			// organization, which must not keep the owner out.
			p := t.policy
			n.Activated = n.Activated || (usable && p.Admins && !p.Confirm && !p.Approve)
		}
		// The owner has shown the mailbox, which is all that the confirmation link requires.
		pending := t.policy.Confirm && !n.Activated && !n.Confirmed
		if pending && usable && Same(n.Email, t.Address) {
			t.activate()
		}
	case Release:
		if !t.Evidence.Has(Mailbox) || !t.old.Releases(t.Address) {
			return errMailbox
		}
		if Same(n.Username, t.Address) {
			n.Username = t.Profile.Username
		}
		if Same(n.Email, t.Address) { // In an inactive account, Confirmed can express a suspension.
			n.Email = ""
			n.Confirmed = n.Confirmed && !n.Activated
		}
		if Same(n.Address, t.Address) {
			n.Address = ""
		}
		if t.changesEmail() && !n.AddressTaken { // Cancel the pending change, if there is one.
			n.Email = n.Address
			n.Confirmed = n.Confirmed || (n.Activated && n.Proven)
		}
	default:
	}
	return nil
}

// sessionIsNotEnough requires a credential for changes of sign-in and recovery, and the second
// factor for changes that could lock its holder out.
func sessionIsNotEnough(t *transition) error {
	if t.Kind == Edit && !t.assignsAddresses() && !t.Evidence.Has(Credential) {
		t.next.Address = t.old.Address
	}
	if t.byAdmin() {
		return nil
	}
	var needsFactor bool
	switch t.Kind {
	case Edit:
		// A reset by address would find only the other account.
		hides := t.old.AddressTaken && !t.old.Proven && t.changesEmail() && Same(t.old.Email, t.old.Address)
		// Neither a reset nor a release would end the suspension of an account with a proven address.
		suspendsItself := t.Evidence.Has(Session) && t.old.Proven && !t.old.Suspended(t.policy) && t.next.Suspended(t.policy)
		if (hides || suspendsItself) && !t.Evidence.Has(Credential) {
			return errReauth
		}
		needsFactor = t.changesEmail() || t.renames() || t.old.Activated != t.next.Activated
	case Delete:
		needsFactor = true
	case Prove:
		needsFactor = !Same(t.Address, t.old.Address)
	case Add, Remove:
		if !t.Evidence.Has(Credential) && (t.Kind == Remove || !t.Evidence.Has(Mailbox)) {
			return errReauth
		}
		// Usergrid's routes for passwords and PINs take no code. The session has passed the factor.
		needsFactor = (t.Access != Password && t.Access != PIN) || !t.Evidence.Has(Session)
	default:
	}
	if needsFactor && t.lacksFactor() {
		return errFactor
	}
	return nil
}

// recoveryIsComplete ends the access that a replaced password, factor or mailbox has provided. A
// reset keeps the second factor, because the mailbox would otherwise bypass it.
func recoveryIsComplete(t *transition) error {
	switch {
	case t.Kind == Recover && t.old.Proven:
		t.revoke(Password | PIN | Sessions | Devices)
		if !t.Keep {
			t.revoke(Passkey | Link)
		}
	case t.Kind == Edit && t.assignsAddresses() && (t.changesEmail() || t.Evidence.Has(Intent)) && !Same(t.next.Email, t.next.Address):
		t.next.Address = addressIn(t.next.Email)
		t.next.Proven = false
		t.next.Retired = ""
		// The write may repeat an address that a stolen session had requested, so it is not enough
		// to appoint the successor of a proven address.
		if (t.old.Proven || t.old.Retired != "") && !t.Evidence.Has(Intent) {
			t.next.Address, t.next.Retired = "", cmp.Or(t.old.Address, t.old.Retired)
		}
	case t.Kind == Add && t.Access == Password && !t.policy.KeepTokens:
		t.revoke(Sessions)
		if t.byAdmin() {
			t.revoke(PIN)
		}
	case t.Access == Factor && (t.Kind == Add || !t.Evidence.Has(Session)):
		t.revoke(Sessions)
	}
	return nil
}

// ownerIsNotified reports changes of credentials and addresses to the previous address. It omits an
// administrator's changes of passwords, PINs and unproven addresses, which migrations make in bulk.
// A proven address also learns of a new username or a deletion, unless an administrator caused it.
func ownerIsNotified(t *transition) error {
	var notify bool
	switch t.Kind {
	case Add, Remove:
		notify = !t.byAdmin() || (t.Access != Password && t.Access != PIN)
	case Edit, Prove:
		notify = Differ(t.old.Address, t.next.Address) && (t.old.Proven || !t.byAdmin())
	default:
	}
	notify = notify || (t.old.Proven && !t.byAdmin() && (t.Kind == Delete || t.renames()))
	if to := cmp.Or(t.old.Address, t.old.Retired); notify && to != "" {
		t.effects = append(t.effects, Effect{Send: SecurityNotice, To: to})
	}
	return nil
}

// suspensionNeedsAdministrator keeps other callers from raising the status of an account, except by
// confirming a pending one.
func suspensionNeedsAdministrator(t *transition) error {
	old, n := &t.old, &t.next
	var denied bool
	switch t.Kind {
	case Edit:
		raises := (n.Activated && !old.Activated) || (n.Confirmed && !old.Confirmed) || (old.Deactivated && !n.Deactivated)
		becomesPending := !n.Activated && !n.Deactivated && old.Confirmed && !n.Confirmed
		denied = !t.byAdmin() && (raises || becomesPending || n.Disabled != old.Disabled)
	case Confirm: // An administrator can create a user who is confirmed but must follow the first link.
		denied = old.Deactivated || (old.Suspended(t.policy) && !t.FirstLink)
	case Approve:
		denied = old.Deactivated || !t.byAdmin()
	case SignUp:
		denied = old.Anonymous && (!old.Activated || old.Disabled)
	default:
	}
	if denied {
		return errStatus
	}
	return nil
}

// signUpFollowsPolicy applies confirmation and approval to every sign-up, whatever its method. An
// anonymous user is subject to them when it is upgraded.
func signUpFollowsPolicy(t *transition) error {
	if t.Kind != SignUp || t.Anonymous {
		return nil
	}
	p, n := t.policy, &t.next
	unconfirmed := p.Confirm && !n.Confirmed
	unapproved := p.Approve && (p.Confirm || !p.LegacyApproval)
	n.Activated = !unconfirmed && !unapproved
	if t.old.Anonymous && !n.Activated {
		t.revoke(Sessions) // Their requests in flight would otherwise count as those of a full user.
	}
	switch {
	case unconfirmed && n.Address != "":
		t.send(ConfirmationLink)
	case unapproved && (!unconfirmed || t.Evidence.Has(Issuer)):
		t.send(ApprovalLink)
	}
	return nil
}
