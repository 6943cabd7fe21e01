package appusers

import (
	"crypto/md5" // #nosec G501 -- the name of a picture, not a secret
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/emailaddress"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/passwords"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/identity"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Kinds returns the definition of the users collection, including its hooks, for package entities.
func Kinds(s *accounts.Accounts) []entities.Kind {
	hooks := userHooks{s}
	return []entities.Kind{{
		Collection: accounts.UserRealm.Rules.Collection,
		Members: []entities.Membership{
			{Word: "groups", Verb: entity.VerbGroups, Direction: keys.Outbound, Collection: "groups"},
			{Word: "roles", Verb: entity.VerbRoles, Direction: keys.Outbound, Collection: "roles"},
		},
		Commands:    []string{"password", "token", "revoketokens", "revoketoken", "sendpin", "setpin", "deactivate", "credentials"},
		Sets:        []wire.Set{{Name: "rolenames", Segment: "roles"}, {Name: "permissions", Segment: "permissions"}},
		Collections: []string{"activities", "devices", "feed", "groups", "roles", "following", "followers"},

		Interceptor:     hooks,
		SelfAuthorizer:  hooks,
		Namer:           hooks,
		WriteHooks:      hooks,
		CreationEffects: hooks,
		Deriver:         hooks,
		CreatesSlowly:   true, // Passwords are hashed.
	}}
}

// userHooks implements the special behavior of the users collection.
type userHooks struct{ accounts *accounts.Accounts }

// AuthorizesItself reports whether a request is exempt from path permissions. There are two such
// cases: users may always read their own entity, and a password change is authorized by the old
// password.
func (userHooks) AuthorizesItself(c *entities.Call) bool { return readsSelf(c) || setsPassword(c) }

func readsSelf(c *entities.Call) bool {
	segments := c.Segments()
	return len(segments) == 2 && c.IsMe(segments[1]) && c.Req.Method() == "GET"
}

func setsPassword(c *entities.Call) bool {
	segments := c.Segments()
	method := c.Req.Method()
	return len(segments) == 3 && strings.EqualFold(segments[2], "password") && (method == "PUT" || method == "POST")
}

func (h userHooks) Intercept(c *entities.Call) (resp *wire.Response, done bool, err error) {
	switch {
	case readsSelf(c):
		t, err := c.Target(c.Segments()[1])
		if err != nil {
			return nil, true, err
		}
		resp, err = entities.ServeGet(c, t)
		return resp, true, err
	case c.Req.Method() == "DELETE" && len(c.Segments()) == 2:
		return nil, false, emailaddress.PrepareDeletion(h.accounts, c)
	case setsPassword(c):
		resp, err = servePassword(h.accounts, c, c.Segments()[1])
		return resp, true, err
	}
	return serveUserCommand(h.accounts, c)
}

func (userHooks) Aliases(c *entities.Call, name string) []command.Alias { return aliases(c, name) }

func (userHooks) KeepsName(_, _ string) bool { return true }

func (h userHooks) BeforeCreate(c *entities.Call, doc *document.Document, item *command.NewEntity) error {
	return newUser(h.accounts, c, doc, item)
}

func (h userHooks) BeforeUpdate(c *entities.Call, doc *document.Document, t *command.Target) error {
	return updateUser(h.accounts, c, doc, t)
}

func (h userHooks) CreationCommands(c *entities.Call, create *command.NewEntity) ([]command.Op, func(), error) {
	return activationCommands(h.accounts, c, create)
}

func (h userHooks) CreatesSeparately(c *entities.Call) (bool, error) {
	return needsActivation(h.accounts, c)
}

var derivedProperties = []string{"confirmed"}

func (userHooks) DerivedProperties() []string { return derivedProperties }

// statusProperties are the user properties that control whether the user can sign in. Only the
// server and the application's administrators can set them.
var statusProperties = []string{"activated", "confirmed", "disabled", "deactivated"}

// newUser applies the registration rules to the document of a new user, and moves its password and
// PIN into the entity's credentials.
func newUser(s *accounts.Accounts, c *entities.Call, doc *document.Document, item *command.NewEntity) error {
	if c.Req.Principal.IsLimitedKey() {
		return emailaddress.LimitedKeyError("create users")
	}
	if err := s.RespellNames(c.Req, doc); err != nil {
		return err
	}
	if err := checkIdentifiers(c, doc); err != nil {
		return err
	}
	if err := doc.RequireAll(c.Type); err != nil {
		return err
	}
	if err := rejectStrayPassword(c, doc); err != nil {
		return err
	}
	t, err := s.SignUpRulesOf(c.Req)
	if err != nil {
		return err
	}
	email, sent := doc.Text("email")
	username, _ := doc.Text("username")
	if err := s.MayClaim(c.Req, c.Req.App.Number, username, email); err != nil {
		return err
	}
	who := &accounts.Applicant{App: c.Req.App.Number, Email: email, RequireValidEmail: sent && (t.Confirm || emailaddress.RequiresValidEmail(c, email))}
	who.Password, _ = doc.Secret("password")
	who.Pin, _ = doc.Secret("pin")
	if who.Pin != "" {
		if err := s.CheckPinsEnabled(c.Req); err != nil {
			return err
		}
	}
	if err := s.PrepareAccount(c.Req.Context(), item, who); err != nil {
		return err
	}
	stripStatusProperties(c, doc)
	proves := c.Req.Access.Everything() && string(doc.Value("proven")) == "true"
	if proves {
		doc.Consume("proven")
	}
	doc.Remove("proven")
	doc.Remove("activated")
	next, _, err := stepNewUser(s, c, t, email, proves)
	if err != nil {
		return err
	}
	if proves {
		doc.SetAs("confirmed", []byte("true"))
		accounts.AuditUserUpdate(c.Req, "proven")
	}
	item.Credentials = append(item.Credentials, stored.Credentials(c.Req.App.Number, &account.State{}, &next)...)
	doc.SetAs("activated", strconv.AppendBool(nil, next.Activated))
	if !sent || doc.Has("picture") {
		return nil
	}
	settings, err := c.CurrentSettings()
	if err != nil {
		return err
	}
	if !accounts.Declares(&settings.Model, "picture") {
		doc.SetString("picture", gravatar(email))
	}
	return nil
}

// checkIdentifiers validates the username and the length of the email address in a user's document.
func checkIdentifiers(c *entities.Call, doc *document.Document) error {
	for _, property := range []string{"username", "email"} {
		if text, _ := doc.Text(property); len(text) > directory.MaxIdentifier {
			return fault.New(fault.IllegalArgument, "%s must be at most %d bytes long (got %d)", property, directory.MaxIdentifier, len(text)).WithProperty(property)
		}
	}
	return doc.CheckNames(c.Type)
}

// stepNewUser applies the sign-up event to a user that a data request creates. The result depends
// on no stored state, so the request can store it with an ordinary command.
func stepNewUser(s *accounts.Accounts, c *entities.Call, t accounts.SignUpRules, email string, proves bool) (account.State, []account.Effect, error) {
	e := account.Event{Kind: account.SignUp, Evidence: s.CallFor(c.Req).AdminEvidence(), Profile: account.Profile{Email: email}}
	if proves {
		e.Address = email
		if email == "" {
			return account.State{}, nil, emailaddress.NoAddressToProve()
		}
	}
	return account.Step(account.State{}, s.AccountPolicy(c.Req.App.Number, t), e)
}

func hasVerifiedAddress(user *command.NewEntity) bool {
	return slices.ContainsFunc(user.Credentials, func(c command.Credential) bool { return c.Kind == entity.CredentialVerifiedEmail })
}

// needsActivation reports whether new users must be confirmed or approved before they can sign in.
func needsActivation(s *accounts.Accounts, c *entities.Call) (bool, error) {
	t, err := s.SignUpRulesOf(c.Req)
	if err != nil {
		return false, err
	}
	next, _, err := stepNewUser(s, c, t, "", false)
	return !next.Activated, err
}

// activationCommands returns the commands that store a new user's confirmation or approval emails
// and the tokens in their links. If the user is not created, the caller must call undo so that the
// emails do not count toward the rate limits.
func activationCommands(s *accounts.Accounts, c *entities.Call, create *command.NewEntity) (ops []command.Op, undo func(), err error) {
	t, err := s.SignUpRulesOf(c.Req)
	if err != nil {
		return nil, nil, err
	}
	// The user has not been stored yet and so has no sequence number. Leave the entity's Seq field
	// unset.
	a, err := directory.AccountOf(entity.Entity{ID: create.ID, Created: create.Created, JSON: create.JSON}, c.Req.App.Number)
	if err != nil {
		return nil, nil, err
	}
	next, effects, err := stepNewUser(s, c, t, a.Email, hasVerifiedAddress(create))
	if err != nil {
		return nil, nil, err
	}
	if len(effects) == 0 {
		return nil, nil, nil
	}
	a.DeliveryEmail = next.Address
	o := s.CallFor(c.Req).NewChange(a, account.Event{Kind: account.SignUp})
	o.Compose(effects, t)
	if o.Err != nil {
		o.Refund()
		return nil, nil, o.Err
	}
	return o.Ops, o.Refund, nil
}

// updateUser validates and adjusts doc, the body of a PUT request for a user. t identifies the
// user, and is nil for an update by query.
func updateUser(s *accounts.Accounts, c *entities.Call, doc *document.Document, t *command.Target) error {
	if err := s.RespellNames(c.Req, doc); err != nil {
		return err
	}
	if err := rejectSecretChange(s, c, doc, t); err != nil {
		return err
	}
	if err := rejectStrayPassword(c, doc); err != nil {
		return err
	}
	var names []string
	for _, p := range doc.Properties {
		names = append(names, p.Key)
	}
	if err := c.CheckTrustedUpdate(t, names); err != nil {
		return err
	}
	stripStatusProperties(c, doc)
	for _, property := range statusProperties {
		if doc.Value(property) != nil {
			accounts.AuditUserUpdate(c.Req, property)
		}
	}
	if err := emailaddress.ApplyUserEmailChange(s, c, doc, t); err != nil {
		return err
	}
	if err := recordSuspension(s, c, doc, t); err != nil {
		return err
	}
	return checkIdentifiers(c, doc)
}

// recordSuspension sets or clears "deactivated" in an update that sets "activated". That property
// distinguishes a suspended user from one who awaits confirmation or approval.
func recordSuspension(s *accounts.Accounts, c *entities.Call, doc *document.Document, t *command.Target) error {
	switch activated := doc.Value("activated"); {
	case string(activated) == "true":
		if doc.Has("deactivated") {
			doc.Remove("deactivated")
		}
		doc.SetAs("deactivated", []byte("null"))
	case activated != nil && !doc.Has("deactivated"):
		// A client that sends back the whole entity of an inactive user does not change its status.
		if _, whole := doc.UUID(); whole && doc.Has("username") && doc.Value("deactivated") == nil {
			a, err := emailaddress.TargetAccount(s, c, t)
			if err != nil {
				return err
			}
			if a != nil && !a.Activated {
				return nil
			}
		}
		doc.SetAs("deactivated", strconv.AppendInt(nil, c.Now(), 10))
	}
	return nil
}

// rejectSecretChange returns an error if a PUT request contains a password or PIN that differs from
// the stored one. These secrets must be changed through separate endpoints, and silently ignoring a
// new value would mislead the client. Unchanged values are accepted, because clients may resend the
// object from which they created the user. If the PUT creates the user, the values become the
// user's credentials.
func rejectSecretChange(s *accounts.Accounts, c *entities.Call, doc *document.Document, t *command.Target) error {
	for _, credential := range []struct {
		name   string
		kind   byte
		change string
	}{
		{"password", entity.CredentialPassword, "PUT /{org}/{app}/users/{user}/password with oldpassword and newpassword"},
		{"pin", entity.CredentialPin, "POST /{org}/{app}/users/{user}/setpin with pin and password"},
	} {
		secret, _ := doc.Secret(credential.name)
		if secret == "" {
			continue
		}
		if t != nil {
			e, found, err := c.Lookup(t)
			if err != nil {
				return err
			}
			if !found {
				return nil
			}
			_, unchanged, err := s.VerifySecret(c.Req.Context(), c.Req.App.Number, e.ID.String(), credential.kind, secret)
			if err != nil {
				return err
			}
			if unchanged {
				continue
			}
		}
		return fault.New(fault.IllegalArgument, "cannot change %s with this request; use %s (nothing was changed)", credential.name, credential.change).WithProperty(credential.name)
	}
	return nil
}

// stripStatusProperties removes statusProperties from doc unless the caller is an administrator.
func stripStatusProperties(c *entities.Call, doc *document.Document) {
	if c.Req.Access.Everything() {
		return
	}
	for _, property := range statusProperties {
		doc.Remove(property)
	}
}

// gravatar returns the Gravatar image URL for an email address.
func gravatar(email string) string {
	sum := md5.Sum([]byte(strings.ToLower(strings.TrimSpace(email)))) // #nosec G401
	return "http://www.gravatar.com/avatar/" + hex.EncodeToString(sum[:])
}

// aliases returns the unique properties by which to look up a user: the username, the email address
// or both. The query parameter "force" restricts the lookup to one of them.
func aliases(c *entities.Call, name string) []command.Alias {
	property := map[string]string{"email": "email", "name": "username"}[c.Req.Query("force")]
	if property == "" {
		return directory.Names(name)
	}
	var list []command.Alias
	for _, spelling := range identity.Spellings(name) {
		list = append(list, command.Alias{Property: property, Value: spelling})
	}
	return list
}

// servePassword handles PUT and POST requests that change an application user's password. All
// callers except administrators must supply the old password.
func servePassword(s *accounts.Accounts, c *entities.Call, segment string) (*wire.Response, error) {
	if err := c.CheckStrictFields("oldpassword", "password", "newpassword"); err != nil {
		return nil, err
	}
	old, sent, err := c.Req.LookupParam("oldpassword")
	if err != nil {
		return nil, err
	}
	if !sent {
		if old, sent, err = c.Req.LookupParam("password"); err != nil {
			return nil, err
		}
	}
	password, err := c.Req.Param("newpassword")
	if err != nil {
		return nil, err
	}
	force := c.Req.Access.Everything()
	switch {
	case password == "":
		return nil, accounts.BadRequest("newpassword is required")
	case !force && (!sent || old == ""):
		return nil, accounts.BadRequest("oldpassword is required")
	}
	who := segment
	if c.IsMe(segment) {
		user, ok := c.Req.User()
		if !ok {
			return nil, entities.NotFound()
		}
		who = user.String()
	}
	next := passwords.NewPassword{Old: old, New: password, Force: force, Token: c.Req.Principal.Token}
	if err := passwords.SetPassword(s.CallFor(c.Req), c.Req.App.Number, who, next); err != nil {
		return nil, err
	}
	return wire.Management("set user password"), nil
}
