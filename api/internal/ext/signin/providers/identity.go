package providers

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/ext/signin/anonymous"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/emailaddress"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/identity"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// identityKey returns the credential value that links a user to this external identity.
func identityKey(p *ExternalIdentity) []byte {
	if p.Issuer != "" {
		return []byte(p.Service + "\x00" + p.Issuer + "\x00" + p.ID)
	}
	return []byte(p.Service + "\x00" + p.ID)
}

// derivedID returns the UUID of the application user for this identity. The UUID is derived from
// the identity, so the user is still found after a change of username.
func derivedID(p *ExternalIdentity, app entity.AppID) entity.ID {
	return entity.ID(uuid.NewHash(sha256.New(), uuid.Nil, fmt.Appendf(nil, "%d\x00%s", app, identityKey(p)), 8))
}

// findOrCreateExternalUser returns the application user for an external identity, creating the user
// on first sign-in. If the identity can join an existing account, it also returns the link, which
// must be stored only after the account's second factor. It returns an AccountExists error if
// another account has the address and cannot be joined, and an InvalidRequest error if the profile
// is invalid.
func findOrCreateExternalUser(c *accounts.Call, p *ExternalIdentity) (*directory.Account, *entity.IdentityLink, error) {
	ctx := accounts.Latest(c.Req.Context())
	app := c.AppNumber()
	profile, err := normalizeProfile(p.Profile)
	if err != nil {
		return nil, nil, fault.Wrap(err, fault.InvalidRequest, "invalid user")
	}
	email := p.Email
	if identity.HasInvisible(email) { // It must not find, or look like, the address of another mailbox.
		email = ""
	}
	for attempt := range 3 { // Another request may create the user, or take its address, name or UUID.
		u, err := linkedUser(c, p)
		if err != nil {
			return nil, nil, err
		}
		if u != nil {
			u, err = updateProfile(c, u, p, profile)
			return u, nil, err
		}
		if auth.IsPlausibleEmail(email) {
			if u, err = c.Directory.FindAccount(ctx, app, email); err != nil {
				return nil, nil, err
			}
		}
		release, err := emailaddress.RepeatRelease(c, u, &p.Link)
		if err != nil {
			return nil, nil, err
		}
		if release != nil {
			u = nil
		}
		if u != nil && p.Issuer != "" {
			again, err := linkedUser(c, p)
			if err != nil {
				return again, nil, err
			}
			if again != nil { // A concurrent sign-in created u.
				return again, nil, nil
			}
			_, err = c.CheckJoin(u, &p.Link)
			return u, &p.Link, err
		} else if u != nil {
			email = "" // Keep the accounts apart.
		}
		u, err = createExternalUser(c, p, profile, email, release, attempt > 0)
		if f := fault.ClientError(err); f != nil && f.Property != "" && !model.IsAccountState(f.Property) {
			return nil, nil, err // Another attempt would violate the same unique key.
		}
		if code := fault.CodeOf(err); code != fault.Duplicate && code != fault.Conflict && code != fault.UnexpectedEntityType {
			return u, nil, err
		}
	}
	return nil, nil, fault.New(fault.InvalidRequest, "invalid user")
}

// updateProfile stores the provider's profile if the user was created from the identity p.
func updateProfile(c *accounts.Call, u *directory.Account, p *ExternalIdentity, profile json.RawMessage) (*directory.Account, error) {
	ctx := c.Req.Context()
	first, err := hasIdentity(ctx, c.Accounts, u.App, u, p)
	if err != nil {
		return u, err
	}
	if !first {
		return u, nil
	}
	patch := directory.Fields{p.Service: profile}
	out, err := c.Accounts.Do(ctx, u.App, command.UpdateEntity{Rules: accounts.UserRealm.Rules, Target: command.Target{ID: u.ID}, Patch: patch.JSON()})
	if err != nil { // This write must not prevent a sign-in. A deleted account still gets no token.
		c.Accounts.Log.DebugContext(ctx, "failed to store provider profile; keeping the old one", "error", err)
		return u, nil
	}
	updated, err := accounts.AccountOf(u.App, &out)
	if err == nil { // A command's outcome has no credentials.
		updated.Password = u.Password
		updated.DeliveryEmail = u.DeliveryEmail
		updated.Proven = u.Proven
	}
	return updated, err
}

// newExternalName returns the UUID and the username for a new user. They are derived from the
// identity if they are free, and are otherwise random, because anyone can predict and take them.
// They are also random after a collision. If the identity was removed by a recovery of its account,
// it returns an AccountExists error, so that a legitimate user does not get an empty account.
func newExternalName(c *accounts.Call, p *ExternalIdentity, collided bool) (entity.ID, string, error) {
	ctx := accounts.Latest(c.Req.Context())
	id := derivedID(p, c.AppNumber())
	random := entity.NewID()
	randomName := "user-" + random.String()
	u, err := c.Directory.FindAccount(ctx, c.AppNumber(), id.String())
	if err != nil {
		return random, randomName, err
	}
	if u != nil {
		if err := checkNotRecovered(c, u); err != nil {
			return random, randomName, err
		}
	}
	if u != nil || collided {
		return random, randomName, nil
	}
	if u, err = c.Directory.FindAccount(ctx, c.AppNumber(), p.Username); err != nil {
		return id, randomName, err
	}
	if u != nil || c.Accounts.CheckUsername(p.Username) != nil {
		return id, randomName, nil
	}
	return id, p.Username, nil
}

// checkNotRecovered returns an AccountExists error if a recovery has removed the identity from
// which u was created.
func checkNotRecovered(c *accounts.Call, u *directory.Account) error {
	manual, err := accounts.ManualLinks.Get(c.SignInRecords(), u.App, u.ID.String())
	if err != nil {
		return err
	}
	if manual.Exists() {
		return nil
	}
	_, first, err := c.Accounts.LinksOf(c.Req.Context(), u)
	if err != nil {
		return err
	}
	if first == entity.UnlinkedIdentity {
		return accounts.AccountExists()
	}
	return nil
}

// findExternalUser looks up the user linked to an external identity. If no user is linked, it
// returns the unrelated user who has the same username, or nil. The boolean result reports whether
// the returned user is linked to the identity.
func findExternalUser(ctx context.Context, s *accounts.Accounts, app entity.AppID, p *ExternalIdentity) (u *directory.Account, matches bool, err error) {
	u, err = s.Directory.FindAccount(ctx, app, derivedID(p, app).String())
	if err != nil {
		return u, false, err
	}
	if u != nil {
		if matches, err = hasIdentity(ctx, s, app, u, p); err != nil {
			return u, matches, err
		}
	}
	if matches {
		return u, true, nil
	}
	if u, err = s.Directory.AccountBy(ctx, app, "username", p.Username); err != nil {
		return nil, false, err
	}
	if u == nil {
		return nil, false, nil
	}
	matches, err = hasIdentity(ctx, s, app, u, p)
	return u, matches, err
}

// hasIdentity reports whether user u was created from the external identity p.
func hasIdentity(ctx context.Context, s *accounts.Accounts, app entity.AppID, u *directory.Account, p *ExternalIdentity) (matches bool, err error) {
	err = cluster.Read(ctx, s.Cluster, app, func(v *storage.View) error {
		c, _, err := tables.Credentials.In(app).Of(u.ID).Get(v, entity.CredentialIdentity)
		matches = bytes.Equal(c.Value, identityKey(p))
		return err
	})
	return matches, err
}

// createExternalUser creates the user for an external identity, under the same registration
// settings as any other sign-up. email is an address that the provider has verified, or empty.
func createExternalUser(c *accounts.Call, p *ExternalIdentity, profile json.RawMessage, email string, release *accounts.Change, collided bool) (*directory.Account, error) {
	t, err := c.SignUpRules()
	if err != nil {
		return nil, err
	}
	id, username, err := newExternalName(c, p, collided)
	if err != nil {
		return nil, err
	}
	record := directory.Fields{p.Service: profile}
	err = c.Read(c.AppNumber(), func(v *storage.View) error {
		settings, _, err := storage.SettingsByName(v, c.AppNumber(), accounts.UserRealm.Rules.Collection)
		for name, value := range map[string]string{"name": p.Name, "picture": p.Picture} {
			if value != "" && !accounts.Declares(&settings.Model, name) {
				record.Set(name, value)
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	identity := command.Credential{Kind: entity.CredentialIdentity, Value: identityKey(p)}
	ch := c.NewSignUp(id, anonymous.ProviderSignUp(&p.Link, username, email), record, identity)
	linked, err := accounts.PutOwned(accounts.LinkRecords.Absent(p.Link.Key()), &directory.Account{ID: id}, p.Link)
	if err != nil {
		return nil, err
	}
	ch.Add(records.Change(linked))
	if t.Confirm && !t.Approve && email != "" { // The provider has taken the place of the confirmation.
		ch.Activated(ch.Subject, accounts.SignUpRules{NotifyApprovers: t.NotifyApprovers})
	}
	return ch.Create(release)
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
			folded := casefold.String(key)
			isOverLimit := depth == 0 || *left == 0
			isEmpty := value == nil || key == ""
			if isOverLimit || isEmpty || seen[folded] {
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
