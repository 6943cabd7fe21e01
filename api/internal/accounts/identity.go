package accounts

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

// ExternalIdentity describes a user whom an identity provider has authenticated.
type ExternalIdentity struct {
	Service  string // user property that stores the profile, such as "facebook"
	ID       string // provider's permanent ID for the user
	Username string // local username, derived from ID
	Name     string
	Email    string // set only if the provider has verified the address
	Picture  string
	Profile  []byte // provider's profile, as a JSON object

	// UnverifiedEmail is the address that the provider reported if Email is empty. Anyone may have
	// entered it, so it must never be used to find or link an account.
	UnverifiedEmail string

	issuer string              // copied from Service.issuer
	link   entity.IdentityLink // set by [Call.identify]
}

// identity returns the credential value that links a user to this external identity.
func (p *ExternalIdentity) identity() []byte {
	if p.issuer != "" {
		return []byte(p.Service + "\x00" + p.issuer + "\x00" + p.ID)
	}
	return []byte(p.Service + "\x00" + p.ID)
}

// uuid returns the UUID of the application user for this identity. The UUID is derived from the
// identity, so the user is still found after a change of username.
func (p *ExternalIdentity) uuid(app entity.AppID) entity.ID {
	return entity.ID(uuid.NewHash(sha256.New(), uuid.Nil, fmt.Appendf(nil, "%d\x00%s", app, p.identity()), 8))
}

// findOrCreateExternalUser returns the application user for an external identity, creating the user
// on first sign-in. If the identity can join an existing account, it also returns the link, which
// must be stored only after the account's second factor. It returns an AccountExists error if
// another account has the address and cannot be joined, and an InvalidRequest error if an unrelated
// user already has the username or the profile is invalid.
func (c *Call) findOrCreateExternalUser(p *ExternalIdentity) (*directory.Account, *entity.IdentityLink, error) {
	ctx, app := latest(c.Req.Context()), c.app()
	profile, err := normalizeProfile(p.Profile)
	if err != nil {
		return nil, nil, fault.Wrap(err, fault.InvalidRequest, "invalid user")
	}
	email := p.Email
	for range 3 { // Retry in case a concurrent request creates the user or takes the address.
		u, err := c.linkedUser(p)
		if err != nil {
			return nil, nil, err
		}
		if u != nil {
			u, err = c.updateProfile(u, p, profile)
			return u, nil, err
		}
		if auth.IsPlausibleEmail(email) {
			if u, err = c.Directory.FindAccount(ctx, app, email); err != nil {
				return nil, nil, err
			}
		}
		if u != nil && p.issuer != "" {
			if again, err := c.linkedUser(p); err != nil || again != nil { // A concurrent sign-in created u.
				return again, nil, err
			}
			_, err = c.checkJoin(u, &p.link)
			return u, &p.link, err
		} else if u != nil {
			email = "" // Keep the accounts apart.
		}
		if u, err = c.createExternalUser(p, profile, email); !fault.Is(err, fault.Duplicate) && !fault.Is(err, fault.Conflict) {
			return u, nil, err
		}
	}
	return nil, nil, fault.New(fault.InvalidRequest, "invalid user")
}

// updateProfile stores the provider's profile if the user was created from the identity p.
func (c *Call) updateProfile(u *directory.Account, p *ExternalIdentity, profile json.RawMessage) (*directory.Account, error) {
	ctx := c.Req.Context()
	if first, err := c.accounts.hasIdentity(ctx, u.App, u, p); err != nil || !first {
		return u, err
	}
	patch := directory.Fields{p.Service: profile}
	updated, err := c.accounts.store(ctx, u.App, command.UpdateEntity{Rules: users.rules, Target: command.Target{ID: u.ID}, Patch: patch.JSON()})
	switch fault.CodeOf(err) {
	case fault.QuotaExceeded, fault.DiskFull, fault.IllegalArgument, fault.Rejected, fault.FunctionFailed, fault.FunctionsDisabled, fault.TooManyRequests, fault.Overloaded:
		return u, nil // Keep the old profile, because no limit, schema or hook may prevent a sign-in.
	}
	if err == nil {
		// A command's outcome has no credentials.
		updated.Password, updated.DeliveryEmail, updated.Proven = u.Password, u.DeliveryEmail, u.Proven
	}
	return updated, err
}

// newExternalName returns the UUID and the username for a new user. They are derived from the
// identity, unless an account that has unlinked the identity still has them. If the identity was
// removed by a recovery of the account, it returns an AccountExists error instead, so that a
// legitimate user does not get an empty account.
func (c *Call) newExternalName(p *ExternalIdentity) (entity.ID, string, error) {
	id := p.uuid(c.app())
	for _, name := range []string{id.String(), p.Username} {
		u, err := c.Directory.FindAccount(latest(c.Req.Context()), c.app(), name)
		if err != nil {
			return id, "", err
		}
		if u == nil {
			continue
		}
		if manual, err := manualLinks.Get(c.signInRecords(), u.App, u.ID.String()); err != nil || manual.Exists() {
			id = entity.NewID()
			return id, "user-" + id.String(), err
		}
		if _, first, err := c.accounts.linksOf(c.Req.Context(), u); err != nil || first == entity.UnlinkedIdentity {
			return id, "", cmp.Or(err, accountExists())
		}
		// Any user can take the derived username, which must not block the sign-up.
		if state, err := c.stateOf(u); err != nil || state.SelfNamed && u.ID != id {
			return id, "user-" + entity.NewID().String(), err
		}
	}
	return id, p.Username, nil
}

// findExternalUser looks up the user linked to an external identity. If no user is linked, it
// returns the unrelated user who has the same username, or nil. The boolean result reports whether
// the returned user is linked to the identity.
func (s *Accounts) findExternalUser(ctx context.Context, app entity.AppID, p *ExternalIdentity) (u *directory.Account, matches bool, err error) {
	if u, err = s.dir.FindAccount(ctx, app, p.uuid(app).String()); err == nil && u != nil {
		matches, err = s.hasIdentity(ctx, app, u, p)
	}
	if err != nil || matches {
		return u, matches, err
	}
	if u, err = s.dir.AccountBy(ctx, app, "username", p.Username); err != nil || u == nil {
		return nil, false, err
	}
	matches, err = s.hasIdentity(ctx, app, u, p)
	return u, matches, err
}

// hasIdentity reports whether user u was created from the external identity p.
func (s *Accounts) hasIdentity(ctx context.Context, app entity.AppID, u *directory.Account, p *ExternalIdentity) (matches bool, err error) {
	err = cluster.Read(ctx, s.cluster, app, func(v *storage.View) error {
		c, _, err := tables.Credentials.In(app).Of(u.ID).Get(v, entity.CredentialIdentity)
		matches = bytes.Equal(c.Value, p.identity())
		return err
	})
	return matches, err
}

// createExternalUser creates the user for an external identity, under the same registration
// settings as any other sign-up. email is an address that the provider has verified, or empty.
func (c *Call) createExternalUser(p *ExternalIdentity, profile json.RawMessage, email string) (*directory.Account, error) {
	t, err := c.signUpRules()
	if err != nil {
		return nil, err
	}
	id, username, err := c.newExternalName(p)
	if err != nil {
		return nil, err
	}
	record := directory.Fields{p.Service: profile}
	err = c.Read(c.app(), func(v *storage.View) error {
		settings, _, err := storage.SettingsByName(v, c.app(), users.rules.Collection)
		for name, value := range map[string]string{"name": p.Name, "picture": p.Picture} {
			if value != "" && !declares(&settings.Model, name) {
				record.Set(name, value)
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	identity := command.Credential{Kind: entity.CredentialIdentity, Value: p.identity()}
	ch := c.newSignUp(id, providerSignUp(&p.link, username, email), record, identity)
	linked, err := putOwned(linkRecords.Absent(p.link.Key()), &directory.Account{ID: id}, p.link)
	if err != nil {
		return nil, err
	}
	ch.Add(records.Change(linked))
	if t.confirm && !t.approve && email != "" { // The provider has taken the place of the confirmation.
		ch.activated(ch.subject, signUpRules{notifyApprovers: t.notifyApprovers})
	}
	return ch.create()
}

// providerSignUp returns the event of a sign-up with an identity. email is the address that the
// provider has verified, or empty.
func providerSignUp(link *entity.IdentityLink, username, email string) account.Event {
	e := account.Event{Kind: account.SignUp, Evidence: account.Issuer, Profile: account.Profile{Username: username, Email: email}}
	if link.Trusted && auth.IsPlausibleEmail(email) {
		e.Evidence, e.Address = account.Issuer|account.Mailbox, email
	}
	return e
}

// Limits on the nesting depth and the number of values in a stored profile.
const (
	maxProfileDepth = 8
	maxProfileKeys  = 200
)

// normalizeProfile converts a provider's profile to a JSON object that is valid as an entity
// property. It drops nulls, keys that differ only in case, and values beyond the depth and size
// limits.
func normalizeProfile(raw []byte) (json.RawMessage, error) {
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber()
	var object map[string]any
	if err := dec.Decode(&object); err != nil {
		return nil, fmt.Errorf("accounts: decode profile: %w", err)
	}
	left := maxProfileKeys
	return json.Marshal(normalizeValue(object, maxProfileDepth, &left))
}

func normalizeValue(v any, depth int, left *int) any {
	switch v := v.(type) {
	case map[string]any:
		kept := make(map[string]any)
		seen := make(map[string]bool)
		names := slices.Sorted(maps.Keys(v))
		slices.Reverse(names) // If two keys differ only in case, the lowercase key wins.
		for _, key := range names {
			value := v[key]
			folded := strings.ToLower(key)
			if depth == 0 || *left == 0 || value == nil || key == "" || seen[folded] {
				continue
			}
			seen[folded] = true
			*left--
			kept[key] = normalizeValue(value, depth-1, left)
		}
		return kept
	case []any:
		kept := make([]any, 0, len(v))
		for _, value := range v {
			if depth > 0 && *left > 0 && value != nil {
				*left--
				kept = append(kept, normalizeValue(value, depth-1, left))
			}
		}
		return kept
	case json.Number:
		if f, err := v.Float64(); err != nil || f != f {
			return v.String()
		}
		return v
	}
	return v
}
