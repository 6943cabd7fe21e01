package account

import (
	"cmp"
	"fmt"
)

// The two mailboxes.
const owners, attackers = "owner@example.org", "attacker@example.org"

// modeled is an account, with the facts about it that the server cannot know.
type modeled struct {
	State
	attacker, owner Access // what each of them holds
	banned          bool   // whether an administrator has suspended the account
	awaitsApproval  bool
	lost            string // proven address that a copy of the entity has replaced, until it has a successor
	squatted        bool   // whether the attacker registered it, and the owner could never use it
}

func (m *modeled) exists() bool { return m.Username != "" }

func (m *modeled) holds(name string) bool {
	return name != "" && (m.Username == name || m.Email == name || m.Proven && m.Address == name)
}

// request is an action whose evidence has been verified.
type request struct {
	action   *action
	evidence Evidence
	stale    bool // whether the account's revision has changed since
	replaced bool // whether its password has changed since
}

type world struct {
	accounts [2]modeled
	inFlight request // for the first account
}

type action struct {
	actor, name string
	event       Event
	edit        func(*Profile)
	needs       Access // what the actor must hold in order to send the request
	steals      Access
	second      bool // whether the action is also tried on the second account
}

func (a *action) String() string { return a.actor + " " + a.name }

func allActions() []*action {
	email := func(address string) func(*Profile) {
		return func(p *Profile) { p.Email, p.Confirmed = address, p.Confirmed && p.Email == address }
	}
	link := func(kind Kind, address string) Event { return Event{Kind: kind, Evidence: Mailbox, Address: address} }
	signUp := func(address string) Event { return Event{Kind: SignUp, Profile: Profile{Email: address}} }
	trusted := Event{Kind: SignUp, Evidence: Mailbox | Issuer, Address: owners, Profile: Profile{Email: owners}}
	edit := Event{Kind: Edit}
	return []*action{
		{actor: "owner", name: "registers " + owners, event: signUp(owners)},
		{actor: "owner", name: "registers-without-address", event: signUp("")},
		{actor: "owner", name: "registers-with-provider " + owners, event: trusted, second: true},
		{actor: "owner", name: "resets " + owners, event: link(Recover, owners), second: true},
		{actor: "owner", name: "releases " + owners, event: link(Release, owners), second: true},
		{actor: "owner", name: "proves " + owners, event: link(Prove, owners), needs: Password},
		{actor: "owner", name: "adds-factor", event: Event{Kind: Add, Access: Factor}, needs: Password},
		{actor: "owner", name: "joins " + owners, event: Event{Kind: Add, Access: Link, Evidence: Mailbox, Address: owners}},

		{actor: "scanner", name: "confirms " + owners, event: link(Confirm, owners)},
		{actor: "scanner", name: "proves " + owners, event: link(Prove, owners)},

		{actor: "admin", name: "registers " + owners, event: signUp(owners)},
		{actor: "admin", name: "sets-email " + owners, event: Event{Kind: Edit, Evidence: Intent}, edit: email(owners)},
		{actor: "admin", name: "writes-back", event: edit, edit: email(attackers)},
		{actor: "function", name: "sets-email " + attackers, event: Event{Kind: Edit, Evidence: Administrator | Function | Intent}, edit: email(attackers)},
		{actor: "admin", name: "approves", event: Event{Kind: Approve}},
		{actor: "admin", name: "suspends", event: edit, edit: func(p *Profile) { p.Activated, p.Deactivated = false, true }},
		{actor: "admin", name: "activates", event: edit, edit: func(p *Profile) { p.Activated, p.Deactivated = true, false }},
		{actor: "admin", name: "removes-factor", event: Event{Kind: Remove, Access: Factor}},

		{actor: "attacker", name: "steals-session", steals: Sessions},
		{actor: "attacker", name: "steals-password", steals: Password},
		{actor: "attacker", name: "registers " + owners, event: signUp(owners), second: true},
		{actor: "attacker", name: "registers " + attackers, event: signUp(attackers)},
		{actor: "attacker", name: "registers-anonymously", event: Event{Kind: SignUp, Anonymous: true}},
		{actor: "attacker", name: "signs-in", event: Event{Kind: SignIn}, needs: Password},
		{actor: "attacker", name: "sets-email " + owners, event: edit, edit: email(owners), needs: Sessions},
		{actor: "attacker", name: "sets-email " + attackers, event: edit, edit: email(attackers), needs: Sessions},
		{actor: "attacker", name: "sets-username " + owners, event: edit, edit: func(p *Profile) { p.Username = owners }, needs: Sessions},
		{actor: "attacker", name: "activates", event: edit, edit: func(p *Profile) { p.Activated, p.Deactivated = true, false }},
		{actor: "attacker", name: "deactivates", event: edit, edit: func(p *Profile) { p.Activated, p.Deactivated = false, true }, needs: Sessions},
		{actor: "attacker", name: "deletes", event: Event{Kind: Delete}, needs: Sessions},
		{actor: "attacker", name: "links-provider", event: Event{Kind: Add, Access: Link}, needs: Sessions},
		{actor: "attacker", name: "adds-factor", event: Event{Kind: Add, Access: Factor}, needs: Sessions},
		{actor: "attacker", name: "changes-password", event: Event{Kind: Add, Access: Password}, needs: Password},
		{actor: "attacker", name: "confirms " + attackers, event: link(Confirm, attackers)},
		{actor: "attacker", name: "proves " + attackers, event: link(Prove, attackers)},
		{actor: "attacker", name: "resets " + attackers, event: link(Recover, attackers)},
		{actor: "attacker", name: "releases " + attackers, event: link(Release, attackers)},
	}
}

// held returns the access that an actor has to the account.
func (m *modeled) held(actor string) *Access {
	switch actor {
	case "attacker":
		return &m.attacker
	case "owner":
		return &m.owner
	}
	return new(Access)
}

// verify returns the request with all evidence that the actor has, or false if it cannot be sent.
func (m *modeled) verify(a *action) (request, bool) {
	r, held := request{action: a, evidence: a.event.Evidence}, *m.held(a.actor)
	if a.actor == "admin" {
		r.evidence |= Administrator
	}
	if a.event.Kind == SignUp {
		return r, !m.exists() || m.Anonymous && held&Sessions != 0 && !a.event.Anonymous
	}
	if held&Sessions != 0 {
		r.evidence |= Session
	}
	if held&Password != 0 {
		r.evidence |= Credential
	}
	if held&Factor != 0 {
		r.evidence |= SecondFactor
	}
	ok := m.exists() && held&a.needs == a.needs
	switch {
	case a.steals != 0:
		ok = ok && m.Activated && m.owner&Password != 0 && m.attacker&Factor == 0
	case a.event.Kind == SignIn, a.event.Kind == Add && a.actor == "owner":
		ok = ok && m.Activated && (!m.HasFactor || held&Factor != 0)
	case a.name == "writes-back":
		ok = ok && (m.Proves(owners) || m.lost != "")
	case a.event.Kind == Remove:
		ok = ok && m.HasFactor
	case a.needs == Sessions:
		ok = ok && m.Activated
	}
	return r, ok
}

// model runs requests through the real transition function, with the given invariants.
type model struct {
	rules   []invariant
	policy  Policy
	actions []*action
}

// commit applies a request to account i. It reports whether the request was accepted, and the
// property that it has violated, if any.
func (md *model) commit(w world, i int, r request) (_ world, accepted bool, violation string) {
	m, other, a := &w.accounts[i], &w.accounts[1-i], r.action
	if a.steals != 0 {
		m.attacker |= a.steals
		return w, true, ""
	}
	old, e := *m, a.event
	if e.Evidence, e.Profile.Username = r.evidence, [...]string{"first", "second"}[i]; a.edit != nil {
		e.Profile = m.Profile
		a.edit(&e.Profile)
	}
	if r.stale {
		e.Revision[PasswordBytes] = 1
	}
	if r.replaced {
		e.Revision[0] = 1
	}
	m.AddressTaken = other.holds(m.Address)
	next, effects, err := step(md.rules, m.State, md.policy, e)
	if err != nil || next.Email != old.Email && other.holds(next.Email) || next.Username != old.Username && other.holds(next.Username) {
		return w, false, ""
	}
	m.State, m.AddressTaken = next, false
	if m.Address != "" {
		m.lost = ""
	} else if old.Proven {
		m.lost = old.Address
	}
	revoked := m.track(a, effects, md.policy)
	if i == 0 && w.inFlight.action != nil && revoked&(Sessions|Password) != 0 {
		w.inFlight.stale = true
		w.inFlight.replaced = w.inFlight.replaced || revoked&Password != 0
	}
	violation = violated(&old, m, r, effects)
	if e.Kind == Delete {
		*m, w.inFlight = modeled{}, request{}
	}
	return w, true, violation
}

// track updates the facts after an accepted action, and returns the access that it has ended.
func (m *modeled) track(a *action, effects []Effect, p Policy) Access {
	revoked, gained := Revoked(effects), Access(0)
	switch e := a.event; e.Kind {
	case SignUp:
		if gained = Password; e.Anonymous {
			gained = Sessions
		} else if e.Evidence.Has(Issuer) {
			gained = 0
		}
		m.squatted, m.awaitsApproval = a.actor == "attacker", !e.Anonymous && p.Approve && (p.Confirm || !p.LegacyApproval)
	case SignIn:
		gained = Sessions
	case Recover:
		revoked, gained = revoked|Password, Password
	case Add:
		if revoked |= e.Access &^ Link; !e.Evidence.Has(Mailbox) {
			gained = e.Access
		}
	case Remove:
		revoked |= e.Access
	default:
	}
	m.attacker, m.owner = m.attacker&^revoked, m.owner&^revoked
	*m.held(a.actor) |= gained
	if a.actor == "admin" && a.event.Kind != SignUp {
		m.banned, m.awaitsApproval = m.Deactivated, m.awaitsApproval && !m.Activated
	}
	if a.name == "deactivates" && m.Proven && !m.squatted { // Only a thief of the password can do this.
		m.banned = true
	}
	m.squatted = m.squatted && (m.owner&Password == 0 || m.needsAdministrator())
	return revoked
}

func (m *modeled) needsAdministrator() bool { return m.banned || m.attacker&Factor != 0 }

// violated returns the property that an accepted request violates, preceded by its number.
func violated(old, m *modeled, r request, effects []Effect) string {
	a, kind := r.action, r.action.event.Kind
	admin, moved, notified := a.actor == "admin", old.Address != m.Address, false
	for _, e := range effects {
		notified = notified || e == Effect{Send: SecurityNotice, To: cmp.Or(old.Address, old.lost)}
	}
	hasCredential, hasFactor := r.evidence.Has(Credential), !old.HasFactor || r.evidence.Has(SecondFactor)
	attackerRemains := kind == Recover && a.actor == "owner" && m.attacker&^Factor != 0
	for _, p := range [...]struct {
		number   int
		violated bool
		text     string
	}{
		{0, r.stale && kind != Release && (kind != Recover || r.replaced), "revoked evidence was accepted"},
		{1, m.Proven && (!old.Proven || moved) && kind != SignUp && kind != Recover && !r.evidence.Has(Mailbox|Credential), "proof without a credential"},
		{1, kind == Recover && a.event.Address != old.Address, "another mailbox recovered the account"},
		{1, kind == Add && r.evidence.Has(Mailbox) && (!old.Proven || old.Address != owners), "a provider joined without proof"},
		{2, attackerRemains && !old.Proven, "the attacker kept access after a claim"},
		{3, kind == Release && old.Proven && (moved || !m.Proven), "a proven address was released"},
		{4, a.actor == "attacker" && !hasCredential && (kind == Add || kind == Edit && moved), "a session changed sign-in or recovery"},
		{4, a.name == "deactivates" && old.Proven && !old.Deactivated && !hasCredential, "a session suspended an account that cannot be released"},
		{4, a.actor == "function" && moved, "a function changed recovery"},
		{4, !r.evidence.Has(Administrator) && !hasFactor && (kind == Delete || kind == Edit && old.Profile != m.Profile || kind == Prove && moved), "the second factor was skipped"},
		{5, attackerRemains && old.Proven, "the attacker kept access after a reset"},
		{5, admin && (old.Email != m.Email || r.evidence.Has(Intent)) && m.Address != m.Email && m.Address != "", "a replaced address still receives links"},
		{5, a.name == "writes-back" && old.Proven && moved && m.Address != "", "a copy of the entity replaced a proven address"},
		{5, old.lost != "" && moved && kind != Prove && !r.evidence.Has(Intent), "a retired address got a successor without intent or proof"},
		{6, cmp.Or(old.Address, old.lost) != "" && !notified && (kind == Add || moved && kind != Release && (old.Proven || !admin)), "the owner was not notified"},
		{6, old.Proven && !admin && !notified && (kind == Delete || old.Username != m.Username), "a rename or deletion was not reported"},
		{7, m.Activated && (m.banned || m.awaitsApproval && kind != SignUp), "the account was activated without an administrator"},
		{8, m.Activated && m.awaitsApproval, "a sign-up skipped approval"},
	} {
		if p.violated {
			return fmt.Sprintf("%d: %s", p.number, p.text)
		}
	}
	return ""
}

// ownerCanRecover reports whether the owner's address is free, or whether one action gives the
// owner either the address or an account that the attacker cannot use. An administrator may be
// needed only if the account was once the owner's, and is suspended or has a thief's factor.
func (md *model) ownerCanRecover(w world) bool {
	for i, m := range w.accounts {
		ok := !m.holds(owners) || !m.squatted && m.needsAdministrator() && m.Address == owners
		for _, a := range md.actions {
			if kind := a.event.Kind; ok || a.actor != "owner" || kind != Recover && kind != Release {
				continue
			}
			r, _ := m.verify(a)
			after, accepted, _ := md.commit(w, i, r)
			n := &after.accounts[i]
			// The other properties check that a recovery leaves the attacker nothing else.
			ok = accepted && (!n.holds(owners) || a.event.Kind == Recover && n.Proven && !n.needsAdministrator())
		}
		if !ok {
			return false
		}
	}
	return true
}
