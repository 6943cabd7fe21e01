package appusers

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/legacyhash"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Routes documents the requests for a user that the data route passes to this package.
func Routes() []route.Route {
	return route.DataOperations([]route.Route{{
		Pattern: "PUT " + route.User + "/password",
		Doc:     "Changes the password of a user.", Request: route.Form(accounts.PasswordRequest{}), Response: route.Envelope{},
		Example: `{"oldpassword": "sunny-day-1", "newpassword": "a better one"}`,
	}, {
		Pattern: "POST " + route.User + "/setpin",
		Doc:     "Sets the PIN of a user. An owner application must enable PINs first.", Request: route.Form(pinRequest{}), Response: route.Envelope{},
		Example: `{"pin": "1234", "password": "sunny-day-1"}`,
	}, {
		Pattern: "POST " + route.User + "/sendpin",
		Doc:     "Sends a user's PIN to that user by email.", Response: route.Envelope{},
	}, {
		Pattern: "POST " + route.User + "/deactivate",
		Doc:     "Deactivates a user and revokes the user's tokens. Users with a proven address must send their password to deactivate themselves.", Response: deactivatedResult{},
	}, {
		Pattern: "GET,PUT " + route.User + "/credentials", Flags: route.ClosedToActions,
		Doc:     "Exports or imports a user's password hash. Requires the superuser.",
		Request: credentialsRequest{}, Response: credentialsResult{},
	}})
}

const maxSecret = 4096 // maximum length of an imported password hash, in bytes

// serveUserCommand handles the deactivate, setpin, sendpin and credentials endpoints of a user. The
// boolean result is false if the request is for none of these endpoints.
func serveUserCommand(s *accounts.Accounts, c *entities.Call) (resp *wire.Response, done bool, err error) {
	if len(c.Segments()) != 3 || !casefold.Contains(c.Kind.Commands, c.Segments()[2]) {
		return nil, false, nil
	}
	word := strings.ToLower(c.Segments()[2])
	method := c.Req.Method()
	switch {
	case word == "deactivate" && method == "POST":
		resp, err = deactivate(s, c)
	case word == "setpin" && method == "POST":
		resp, err = setPin(s, c)
	case word == "sendpin" && method == "POST":
		resp, err = sendPin(s, c)
	case word == "credentials" && (method == "GET" || method == "PUT"):
		resp, err = credentials(s, c, method)
	default:
		err = fault.New(fault.UnsupportedAction, "user operation %s does not support method %s", word, method)
	}
	return resp, true, err
}

// userID returns the UUID of the user that the path identifies.
func userID(c *entities.Call) (entity.ID, error) {
	t, err := c.Target(c.Segments()[1])
	if err != nil {
		return entity.ID{}, err
	}
	var e entity.Entity
	var found bool
	err = c.ReadLatest(func(v *storage.View) error {
		e, found, err = c.Find(v.Transient(), &t) // The request must not keep a large profile.
		return err
	})
	if err != nil {
		return e.ID, err
	}
	if !found {
		return e.ID, entities.NotFound()
	}
	return e.ID, nil
}

// deactivate atomically deactivates a user and revokes all of the user's tokens.
func deactivate(s *accounts.Accounts, c *entities.Call) (*wire.Response, error) {
	if err := c.CheckStrictFields("password"); err != nil {
		return nil, err
	}
	id, err := userID(c)
	if err != nil {
		return nil, err
	}
	evidence, err := deactivationEvidence(s, c, id)
	if err != nil {
		return nil, err
	}
	patch := strconv.AppendInt([]byte(`{"activated":false,"deactivated":`), c.Now(), 10)
	out, err := c.Propose(command.Together{
		First: command.UpdateEntity{Rules: c.Type.Rules(), Target: command.Target{ID: id}, Patch: append(patch, '}')},
		Then:  append(evidence, accounts.RevokeAllSessions(id), accounts.RevokeAll(c.Req.App.Number, id)),
	})
	if err != nil {
		return nil, err
	}
	changed, err := c.Written(out.Entities)
	if err != nil {
		return nil, err
	}
	result := []byte{'['}
	for i := range changed {
		result = wire.AppendEntity(result, &changed[i], c.Shape(), nil)
	}
	return wire.Management("Deactivate user").RawField("entities", append(result, ']')), nil
}

// deactivationEvidence verifies the password, or the recent sign-in, that users with a proven
// address need in order to deactivate themselves. It returns the commands that supply this
// evidence.
func deactivationEvidence(s *accounts.Accounts, c *entities.Call, id entity.ID) ([]command.Op, error) {
	if caller, ok := c.Req.User(); !ok || caller != id {
		return nil, nil
	}
	user, err := s.Directory.Account(c.Req.Context(), c.Req.App.Number, id.String())
	if err != nil {
		return nil, err
	}
	if !user.Proven {
		return nil, nil
	}
	call, verified := s.CallFor(c.Req), false
	password, err := c.Req.Param("password")
	switch {
	case err != nil:
	case len(user.Password.Value) == 0:
		verified, err = call.CheckRecentSignIn(user)
	case password != "":
		verified, err = call.CheckPassword(user, password)
	}
	if err != nil {
		return nil, err
	}
	if !verified {
		return nil, fault.New(fault.ReauthRequired, "deactivating your own account requires your password, or a recent sign-in if you have none")
	}
	return call.NewChange(user, account.Event{Kind: account.Edit, Profile: account.Profile{Username: user.Username, Email: user.Email}}).Prepare()
}

// setPin sets the PIN that a user can sign in with. The caller must be an administrator, or must be
// that user and supply the password.
func setPin(s *accounts.Accounts, c *entities.Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req, Err: c.CheckStrictFields("pin", "password")}
	pin := a.Exact("pin")
	password := a.Exact("password")
	if a.Err != nil {
		return nil, a.Err
	}
	if pin == "" {
		return nil, accounts.BadRequest("pin is required")
	}
	if err := s.CheckPinsEnabled(c.Req); err != nil {
		return nil, err
	}
	call := s.CallFor(c.Req)
	var user *directory.Account
	id, err := userID(c)
	if err == nil {
		user, err = s.Directory.Account(c.Req.Context(), c.Req.App.Number, id.String())
	}
	if !c.Req.Access.Everything() && (err == nil || fault.Is(err, fault.ServiceResourceNotFound)) {
		verified := false
		if call.IsOwner(user) {
			verified, err = call.CheckPassword(user, password)
		}
		if !verified && (err == nil || fault.Is(err, fault.ServiceResourceNotFound)) {
			err = accounts.WrongPassword()
		}
	}
	if err != nil {
		return nil, err
	}
	sealed, err := s.SealPin(id, pin)
	if err != nil {
		return nil, err
	}
	ch := call.NewChange(user, account.Event{Kind: account.Add, Access: account.PIN})
	ch.Keyed, ch.Notice = true, pages.PINSet.String()
	ch.Add(accounts.SetSecret(user.App, id, sealed))
	if err := ch.Commit(); err != nil {
		return nil, err
	}
	return wire.Management("set user pin"), nil
}

// sendPin emails a user's PIN to the user. Only that user or an administrator may request it.
func sendPin(s *accounts.Accounts, c *entities.Call) (*wire.Response, error) {
	if err := c.CheckStrictFields(); err != nil {
		return nil, err
	}
	id, err := userID(c)
	mayRequest := c.Req.Access.Everything() || c.Reader().IsCaller(schema.User.Type(), id)
	if !mayRequest && (err == nil || fault.Is(err, fault.ServiceResourceNotFound)) {
		err = c.Req.Access.DenialError()
	}
	if err != nil {
		return nil, err
	}
	pin, _, err := s.Pin(c.Req.Context(), c.Req.App.Number, id)
	if err != nil {
		return nil, err
	}
	if pin == "" {
		return nil, entities.NotFound() // The user has no PIN.
	}
	a, err := s.Directory.Account(c.Req.Context(), c.Req.App.Number, id.String())
	if err != nil {
		return nil, err
	}
	if a.DeliveryEmail == "" {
		return nil, accounts.BadRequest("user has no email address")
	}
	o := s.CallFor(c.Req).Outbox()
	o.Send("user-pin", accounts.RecipientsOf([]*directory.Account{a}), map[string]string{"pin": pin})
	if err := o.Flush(); err != nil {
		return nil, err
	}
	return wire.Management("retrieve user pin"), nil
}

// credentialRecord is a password hash in Usergrid's transfer format.
type credentialRecord struct {
	Recoverable bool     `json:"recoverable"`
	Encrypted   bool     `json:"encrypted"`
	Cipher      string   `json:"cipher"`
	Secret      string   `json:"secret"`
	CryptoChain []string `json:"cryptoChain"`
	HashType    string   `json:"hashType"`
	CreateDate  int64    `json:"createDate" doc:"Unix milliseconds"`

	SecondFactor bool `json:"secondFactor,omitempty" doc:"whether the password is not sufficient to sign in"`
}

// credentials lets the superuser read or write a user's password hash, in order to migrate users
// between systems. It is the only user endpoint that returns a hash. An uploaded hash is stored
// unchanged; if it is not plain bcrypt, it is replaced at the user's next sign-in.
func credentials(s *accounts.Accounts, c *entities.Call, method string) (*wire.Response, error) {
	if c.Req.Principal.Kind != auth.Superuser {
		return nil, wire.Challenge(fault.New(fault.Unauthorized, "No system access authorized"))
	}
	id, err := userID(c)
	if err != nil {
		return nil, err
	}
	if method == "PUT" {
		return putCredentials(s, c, id)
	}
	var stored entity.Credential
	err = c.ReadLatest(func(v *storage.View) (err error) {
		stored, _, err = tables.Credentials.In(c.Req.App.Number).Of(id).Get(v, entity.CredentialPassword)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp := wire.Management("get user credentials")
	if len(stored.Value) == 0 {
		return resp, nil
	}
	result := credentialRecord{
		Encrypted: true, Cipher: "bcrypt", Secret: string(stored.Value), CryptoChain: []string{"bcrypt"}, HashType: "bcrypt", CreateDate: stored.Changed,
	}
	factor, err := accounts.FactorRecords.Get(records.Latest(c.Req.Context(), s.Cluster), c.Req.App.Number, id.String())
	if err != nil {
		return nil, err
	}
	result.SecondFactor = factor.Exists()
	if legacyhash.Is(result.Secret) {
		old := legacyhash.RecordOf(result.Secret)
		result.Secret = old.Secret
		result.CryptoChain = old.CryptoChain
		result.Cipher = ""
		result.HashType = ""
	}
	return resp.Field("credentials", result), nil
}

func setDisabled(user entity.ID) command.UpdateEntity {
	return command.UpdateEntity{Rules: accounts.UserRealm.Rules, Target: command.Target{ID: user}, Patch: []byte(`{"disabled":true}`)}
}

func putCredentials(s *accounts.Accounts, c *entities.Call, user entity.ID) (*wire.Response, error) {
	if err := c.CheckStrictFields("credentials"); err != nil {
		return nil, err
	}
	text, err := c.ObjectBody()
	if err != nil {
		return nil, err
	}
	var body credentialsRequest
	if text != nil {
		if err := json.Unmarshal(text, &body); err != nil {
			return nil, accounts.BadRequest("credentials must be an object with a string field \"secret\"")
		}
	}
	switch {
	case body.Credentials == nil || body.Credentials.Secret == "":
		return nil, accounts.BadRequest("credentials.secret is required")
	case len(body.Credentials.Secret) > maxSecret:
		return nil, accounts.BadRequest("credentials.secret must be at most %d bytes long", maxSecret)
	}
	sent := body.Credentials
	record := legacyhash.Record{Secret: sent.Secret, CryptoChain: sent.CryptoChain, HashType: sent.HashType, Cipher: sent.Cipher}
	secret, err := record.Hash()
	if err != nil {
		return nil, accounts.BadRequest("invalid credentials: %s", err)
	}
	hash := command.Credential{Kind: entity.CredentialPassword, Value: []byte(secret)}
	a, err := s.Directory.Account(c.Req.Context(), c.Req.App.Number, user.String())
	if err != nil {
		return nil, err
	}
	ch := s.CallFor(c.Req).NewChange(a, account.Event{Kind: account.Add, Access: account.Password})
	ch.Event.Revision = account.Revision{}
	ch.Add(accounts.SetSecret(a.App, user, hash))
	var ops []command.Op
	if body.Credentials.SecondFactor {
		factor, err := accounts.FactorRecords.Get(records.Latest(c.Req.Context(), s.Cluster), c.Req.App.Number, user.String())
		if err != nil {
			return nil, err
		}
		if !factor.Exists() { // Like an import, disable the user, because the password would be sufficient here.
			ops = append(ops, setDisabled(user))
		}
	}
	then, err := ch.Prepare()
	if err != nil {
		return nil, err
	}
	ops = append(ops, then...)
	if _, err := c.Propose(accounts.FollowedBy(ops[0], ops[1:])); err != nil {
		return nil, err
	}
	return wire.Management("set user credentials"), nil
}
