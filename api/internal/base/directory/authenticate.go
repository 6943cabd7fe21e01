package directory

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Credentials holds the unparsed credentials of a request. Absent credentials are empty.
type Credentials struct {
	AccessToken   string // access_token parameter
	Authorization string // Authorization header
	ClientID      string // client_id parameter
	ClientSecret  string // client_secret parameter

	// Basic, if not nil, is called before HTTP Basic credentials are verified. If it returns an
	// error, the credentials are rejected.
	Basic func() error
}

// Authenticate returns the principal identified by the credentials. It uses the first kind that is
// present, in this order: access token, Authorization header, client ID and secret. A request
// without credentials is authenticated as a guest. Invalid credentials are always an error, even if
// the request does not require credentials.
func (d *Directory) Authenticate(ctx context.Context, c Credentials) (*auth.Principal, error) {
	if c.AccessToken != "" {
		return d.AuthenticateToken(ctx, c.AccessToken)
	}
	if c.Authorization != "" {
		h := parseAuthorization(c.Authorization)
		switch {
		case h.bearer != "":
			return d.AuthenticateToken(ctx, h.bearer)
		case h.basic:
			if c.Basic != nil {
				if err := c.Basic(); err != nil {
					return nil, err
				}
			}
			return d.basic(ctx, h.name, h.secret)
		}
	}
	if strings.TrimSpace(c.ClientID) != "" && strings.TrimSpace(c.ClientSecret) != "" {
		return d.client(ctx, c.ClientID, c.ClientSecret, fault.New(fault.InvalidClient, "Unable to authenticate (OAuth)"))
	}
	return guest, nil
}

var guest = auth.Guest()

type authorization struct {
	bearer       string
	basic        bool
	name, secret string
}

// parseAuthorization parses an Authorization header, which may list several schemes separated by
// commas. Scheme names are case-insensitive, and unknown schemes are ignored. A Basic value that is
// not the base64 encoding of name:secret is treated as invalid credentials.
func parseAuthorization(header string) authorization {
	var a authorization
	for part := range strings.SplitSeq(header, ",") {
		scheme, value, _ := strings.Cut(strings.TrimSpace(part), " ")
		value = strings.TrimSpace(value)
		switch {
		case strings.EqualFold(scheme, "bearer") && value != "" && a.bearer == "":
			a.bearer = value
		case strings.EqualFold(scheme, "basic") && value != "" && !a.basic:
			a.basic = true
			raw, err := base64.StdEncoding.DecodeString(value)
			if err != nil {
				raw, err = base64.RawStdEncoding.DecodeString(value)
			}
			if err == nil && utf8.Valid(raw) {
				a.name, a.secret, _ = strings.Cut(string(raw), ":")
			}
		}
	}
	return a
}

// session caches the principal that an access token authenticates. The entry becomes invalid when
// either the token's application or the management application gets a new version number.
type session struct {
	app       entity.AppID
	registry  uint64
	principal *auth.Principal
	use       *lastUse // nil for the token of a client
}

// AuthenticateToken returns the principal of an access token or API key. It returns an
// authentication error if the credential is malformed, expired or revoked, or if its account is
// deleted, disabled or not activated.
func (d *Directory) AuthenticateToken(ctx context.Context, text string) (*auth.Principal, error) {
	now := time.Now().UnixMilli()
	hash := sha256.Sum256([]byte(text))
	registry, err := d.version(ctx, entity.Management)
	if err != nil {
		return nil, err
	}
	if s, at, ok := d.tokens.get(hash); ok && s.registry == registry && (s.principal.Expires == 0 || now < s.principal.Expires) {
		version, err := d.version(ctx, s.app)
		if err != nil {
			return nil, err
		}
		if at == version {
			d.noteUse(ctx, &s, hash, now)
			return s.principal, nil
		}
	}
	if auth.IsAPIKey(text) {
		return d.authenticateKey(ctx, text, registry, now)
	}
	t, err := auth.ParseToken(d.tokenKey, text, now)
	if err != nil {
		return nil, err
	}
	var p *auth.Principal
	var use *lastUse
	var app entity.ID
	var settings *Application
	version, err := d.version(ctx, t.App)
	if err == nil {
		app, err = d.applicationIDByNumber(ctx, t.App)
	}
	if err == nil && t.App != entity.Management {
		// Reject tokens of a deleted application, even though its data is retained for a grace
		// period.
		if settings, err = d.ApplicationByID(ctx, app); fault.Is(err, fault.OrganizationApplicationNotFound) {
			err = principalDeletedError()
		}
	}
	if err == nil {
		err = d.withView(ctx, t.App, func(v *storage.View) (err error) {
			if p, err = d.principalOf(v, t, app); err != nil {
				return err
			}
			if settings != nil {
				if err := checkEnrolled(v, settings, p); err != nil {
					return err
				}
			}
			if p.Expires, err = tokenExpiry(v, &t, p, now); err != nil {
				return err
			}
			if p.Session.IsZero() {
				return nil
			}
			s, recorded, err := tables.Sessions.In(t.App).Of(p.ID).Get(v, p.Session)
			use = newLastUse(s.LastUsed, entity.ID{})
			p.SessionUnrecorded = !recorded
			return wrapRead("read session", err)
		})
	}
	if err == nil && p.Kind == auth.AppUser && p.Secret != (auth.SecretRef{}) {
		err = d.withView(ctx, entity.Management, func(v *storage.View) error { return d.checkSecret(v, p.Secret) })
	}
	if noSuchApplication(err) {
		return nil, fault.Wrap(err, fault.AuthInvalid, "Unable to authenticate")
	}
	if err != nil {
		return nil, err
	}
	p.Token = strings.Clone(text)
	s := session{t.App, registry, p, use}
	d.tokens.putWeighted(hash, s, version, principalWeight(p))
	d.noteUse(ctx, &s, hash, now)
	return p, nil
}

func principalDeletedError() error {
	return fault.New(fault.BadAccessToken, "account or client of this access token no longer exists")
}

// applicationIDByNumber returns the UUID of the application with the given number. Application
// numbers are never reused.
func (d *Directory) applicationIDByNumber(ctx context.Context, number entity.AppID) (entity.ID, error) {
	if number == entity.Management {
		return entity.ManagementID, nil
	}
	if id, _, ok := d.numbers.get(number); ok {
		return id, nil
	}
	var id entity.ID
	err := d.withView(ctx, entity.Management, func(v *storage.View) error {
		route, ok, err := tables.Routes.Get(v, number)
		id = route.ID
		if err != nil {
			return err
		}
		if !ok {
			return fault.New(fault.NotFound, "application number %d not found", number)
		}
		return nil
	})
	if err != nil {
		return id, err
	}
	d.numbers.put(number, id, 0)
	return id, nil
}

// principalOf reads a token's record and returns the token's principal.
func (d *Directory) principalOf(v *storage.View, t auth.Token, app entity.ID) (*auth.Principal, error) {
	record, ok, err := storage.ReadSessionToken(v, t.App, t.Hash)
	if err != nil {
		return nil, wrapRead("read token", err)
	}
	if !ok || record.Purpose != entity.TokenAccess { // The token is unknown, was revoked or is not an access token.
		return nil, fault.New(fault.AuthInvalid, "Unable to authenticate")
	}
	if (record.Kind == entity.PrincipalAppUser) != (t.App != entity.Management) {
		return nil, fault.New(fault.Corrupt, "unexpected token of kind %d in application %d", record.Kind, t.App)
	}
	switch record.Kind {
	case entity.PrincipalAppUser, entity.PrincipalAdmin:
		p, err := d.accountPrincipal(v, t.App, app, record)
		if err == nil {
			p.Session = entity.SessionID(record.SessionStart(t.Hash))
		}
		return p, err
	case entity.PrincipalAppClient:
		return d.clientOfToken(v, auth.OwnerApplication, &record)
	case entity.PrincipalOrgClient:
		return d.clientOfToken(v, auth.OwnerOrganization, &record)
	}
	return nil, fault.New(fault.Corrupt, "unknown token kind %d", record.Kind)
}

// accountPrincipal returns the principal for the account that owns a token. It returns an error if
// the account is disabled or not activated, or if the account's tokens were revoked after this
// token was issued.
func (d *Directory) accountPrincipal(v *storage.View, number entity.AppID, app entity.ID, t entity.Token) (*auth.Principal, error) {
	a, err := findAccount(v, number, t.Principal.String())
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, principalDeletedError()
	}
	always := d.CanAlwaysSignIn(a)
	switch {
	case revokedFor(a, &t):
		return nil, fault.New(fault.AuthInvalid, "Unable to authenticate")
	case a.Disabled && !always:
		return nil, fault.New(fault.Authentication, "Disabled identity")
	case !a.Activated && !always:
		return nil, fault.New(fault.Authentication, "Unactivated identity")
	case t.Kind == entity.PrincipalAppUser:
		return &auth.Principal{
			AnonymousUser: a.Anonymous, Kind: auth.AppUser, ID: a.ID, App: app, Username: a.Username, Email: a.Email, Name: a.Name, Secret: tokenSecret(&t),
		}, nil
	}
	return principalOfAdmin(v, a)
}

func principalOfAdmin(v *storage.View, a *Account) (*auth.Principal, error) {
	p := &auth.Principal{Kind: auth.Admin, ID: a.ID, Username: a.Username, Email: a.Email, Name: a.Name}
	if a.Superuser() {
		p.Kind = auth.Superuser
	}
	var err error
	if p.Organizations, err = organizationIDs(v, a.ID); err != nil {
		return nil, err
	}
	return p, restrictOrganizations(v, p)
}

// clientOfToken returns the principal for the client that owns a token. It returns an AuthInvalid
// error if the secret used to obtain the token has been replaced.
func (d *Directory) clientOfToken(v *storage.View, owner auth.Owner, t *entity.Token) (*auth.Principal, error) {
	p, err := clientPrincipal(v, owner, t.Principal)
	if err != nil {
		return nil, err
	}
	secret, stored, err := d.clientSecret(v, p.ID)
	if err != nil {
		return nil, err
	}
	p.Secret = auth.NewSecretRef(p.ID, secret)
	valid := tokenSecret(t) == p.Secret
	if tokenSecret(t) == (auth.SecretRef{}) {
		// Tokens issued by Trellis 0.1.0 do not record which client secret was used to obtain them.
		// Accept such a token only if the secret has not been rotated since the token was issued.
		// To detect a rotation, check both RevokedBefore, which newer releases set, and the
		// secret's modification time, which is all that 0.1.0 updates.
		valid = stored.RevokedBefore == 0 && t.Created >= stored.Changed
	}
	if !valid {
		return nil, secretReplaced()
	}
	return p, nil
}

// clientPrincipal returns the client principal of an organization or application. It returns an
// error if that organization or application no longer exists, or if the owning organization is
// deleted.
func clientPrincipal(v *storage.View, owner auth.Owner, id entity.ID) (*auth.Principal, error) {
	collection := organizationsName
	p := &auth.Principal{Kind: auth.OrgClient, ID: id, Organizations: []entity.ID{id}}
	if owner == auth.OwnerApplication {
		collection = applicationsName
		p = &auth.Principal{Kind: auth.AppClient, ID: id, App: id}
	}
	e, ok, err := find(v, entity.Management, collection, id)
	if err != nil {
		return nil, err
	}
	if ok && owner == auth.OwnerApplication {
		app, err := command.ApplicationOf(&e)
		if err != nil {
			return nil, err
		}
		e, ok, err = find(v, entity.Management, organizationsName, app.Organization)
		if err != nil {
			return nil, err
		}
	}
	if !ok || isDeleted(&e) {
		return nil, principalDeletedError()
	}
	return p, nil
}

// credentialCacheKey returns the cache key for a valid name and secret. The key is an HMAC, so it
// reveals neither value.
func (d *Directory) credentialCacheKey(kind byte, name, secret string) [32]byte {
	h := hmac.New(sha256.New, d.hmacKey[:])
	var size [9]byte
	size[0] = kind
	binary.BigEndian.PutUint64(size[1:], uint64(len(name)))
	h.Write(size[:])
	h.Write([]byte(name))
	h.Write([]byte(secret))
	return [32]byte(h.Sum(nil))
}

// Client returns the organization or application client with the given ID and secret. It returns an
// InvalidGrant error if the credentials are invalid.
func (d *Directory) Client(ctx context.Context, id, secret string) (*auth.Principal, error) {
	return d.client(ctx, id, secret, fault.New(fault.InvalidGrant, "invalid username or password"))
}

func (d *Directory) client(ctx context.Context, id, secret string, wrong error) (*auth.Principal, error) {
	version, err := d.version(ctx, entity.Management)
	if err != nil {
		return nil, err
	}
	key := d.credentialCacheKey('c', id, secret)
	if p, at, ok := d.clients.get(key); ok && at == version {
		return p, nil
	}
	owner, uuid, ok := auth.ParseClientID(strings.TrimSpace(id))
	if !ok || (owner != auth.OwnerOrganization && owner != auth.OwnerApplication) {
		return nil, wrong
	}
	var p *auth.Principal
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		stored, _, err := d.clientSecret(v, uuid)
		if err != nil {
			return err
		}
		if !auth.SecretsEqual(stored, strings.TrimSpace(secret)) || stored == "" {
			return wrong
		}
		p, err = clientPrincipal(v, owner, uuid)
		if fault.Is(err, fault.BadAccessToken) {
			return wrong
		}
		if err == nil {
			p.Secret = auth.NewSecretRef(uuid, stored)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	d.clients.putWeighted(key, p, version, principalWeight(p))
	return p, nil
}

// basic verifies HTTP Basic credentials, which identify either a client or the superuser. A
// successful superuser login is cached, because every request would otherwise need a slow bcrypt
// comparison.
func (d *Directory) basic(ctx context.Context, name, password string) (*auth.Principal, error) {
	wrong := fault.New(fault.InvalidCredentials, "Unable to authenticate due to corrupt or wrong client credentials")
	if _, _, isClient := auth.ParseClientID(strings.TrimSpace(name)); isClient {
		return d.client(ctx, name, password, wrong)
	}
	version, err := d.version(ctx, entity.Management)
	if err != nil {
		return nil, err
	}
	key := d.credentialCacheKey('s', name, password)
	if p, at, ok := d.clients.get(key); ok && at == version {
		return p, nil
	}
	a, err := d.FindAccount(ctx, entity.Management, entity.SuperuserID.String())
	if err != nil {
		return nil, err
	}
	if a == nil || !casefold.Equal(a.Username, name) {
		return nil, wrong
	}
	var p *auth.Principal
	if d.cfg.IsPendingReset != nil && d.cfg.IsPendingReset(password) {
		err = d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
			p, err = principalOfAdmin(v, a)
			return err
		})
		return p, err
	}
	right, err := d.passwords.Check(ctx, entity.Management, a.ID.String(), a.Password.Value, password)
	if err != nil {
		return nil, err
	}
	if !right {
		return nil, wire.Challenge(fault.New(fault.Unauthorized, "No system access authorized"))
	}
	err = d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
		if err := checkNoSecondFactor(v, a); err != nil {
			return err
		}
		p, err = principalOfAdmin(v, a)
		return err
	})
	if err != nil {
		return nil, err
	}
	d.clients.putWeighted(key, p, version, principalWeight(p))
	return p, nil
}

// noSuchApplication reports whether err indicates that the application does not exist, which can
// happen if a token outlives its application.
func noSuchApplication(err error) bool {
	return fault.Is(err, fault.NotFound)
}
