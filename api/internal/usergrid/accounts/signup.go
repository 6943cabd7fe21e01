package accounts

import (
	"encoding/json"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage/entity"
)

// SignUpRules specifies the steps that a new account must complete before it can sign in, and the
// notifications sent on activation.
type SignUpRules struct {
	Confirm, Approve            bool // whether email confirmation and an administrator's approval are required
	notifyUser, NotifyApprovers bool // whether to notify the user and the approvers when the account is activated
}

// SignUpRules returns the rules for the request's application, or the rules for admin users if the
// request has no application.
func (c *Call) SignUpRules() (SignUpRules, error) {
	if c.Req.App == nil {
		r := &c.Accounts.Config.Registration
		return SignUpRules{r.ConfirmAdmins, r.ApproveAdmins, r.NotifyAdmins, r.NotifyOfAdmins}, nil
	}
	return c.Accounts.SignUpRulesOf(c.Req)
}

// SignUpRulesOf returns the rules for users of the request's application.
func (s *Accounts) SignUpRulesOf(req *wire.Request) (SignUpRules, error) {
	app, err := s.Directory.ApplicationByID(req.Context(), req.App.ID)
	if err != nil {
		return SignUpRules{}, err
	}
	return SignUpRules{app.ConfirmUsers, app.ApproveUsers, true, app.NotifyOfUsers}, nil
}

// WantsNotification reports whether to send an email about an activation. The confirm and
// confirm_email parameters override the configured default.
func (c *Call) WantsNotification() bool {
	for _, name := range []string{"confirm", "confirm_email"} {
		if c.Req.HasQuery(name) {
			yes, err := strconv.ParseBool(c.Req.Query(name))
			return err == nil && yes
		}
	}
	return c.Accounts.Config.Registration.NotifyAdmins
}

// CheckGuestMay returns an error unless guests can use one of the operations on a path. An upgrade
// is a sign-up, so it must not be possible in an application that has closed its registration.
func (c *Call) CheckGuestMay(path []string, ops ...auth.Op) error {
	access, err := c.Directory.Access(c.Req.Context(), auth.Guest(), &c.Req.App.Application, c.AppNumber())
	if err != nil {
		return err
	}
	for _, op := range ops {
		if access.May(op, path) {
			return nil
		}
	}
	return fault.New(fault.ForbiddenOperation, "application does not allow guests to sign up with this method")
}

// GuestsCanSignUp reports whether guests can create users with a password.
func (c *Call) GuestsCanSignUp() (bool, error) {
	err := c.CheckGuestMay([]string{UserRealm.Rules.Collection}, auth.Post)
	if fault.Is(err, fault.ForbiddenOperation) {
		return false, nil
	}
	return err == nil, err
}

// Declares reports whether the settings of the users collection determine a property of a new user,
// in which case the server must not add it.
func Declares(m *entity.Model, property string) bool {
	_, hasDefault := jsontext.Find([]byte(m.Defaults), property)
	isProtected := casefold.Contains(m.ReadOnly, property) || casefold.Contains(m.Hidden, property)
	return hasDefault || isProtected || model.IsTrusted(m, casefold.String(property))
}

// maxProfile is the maximum size of the profile in a release or an upgrade, in bytes.
const maxProfile = 64 << 10

// ParseProfile returns the properties in the profile of a sign-up, without account state, and the
// chosen username, if any. text must not be empty. The state machine checks the properties like
// those of any guest's sign-up.
func (c *Call) ParseProfile(text []byte) (fields directory.Fields, username string, err error) {
	if len(text) > maxProfile || text[0] != '{' {
		return nil, "", BadRequest("profile must be an object of at most %d bytes", maxProfile)
	}
	if err := wire.CheckJSON(text); err != nil {
		return nil, "", err
	}
	for m := range jsontext.Members(text) {
		name := m.Folded()
		reserved := schema.Dropped(name) || schema.User.Type().Secret(name) || (model.IsAccountState(name) && name != "username")
		if reserved && !jsontext.IsEmpty(m.Value) {
			return nil, "", BadRequest("profile must not contain %q, because it is a system property, a credential or account state", name)
		}
	}
	doc, err := document.NormalizeStrict(schema.User.Type(), text, document.ForCreate, c.Now())
	if err != nil {
		return nil, "", err
	}
	if err := c.Accounts.RespellNames(c.Req, doc); err != nil {
		return nil, "", err
	}
	username, _ = doc.Text("username")
	if username != "" {
		if err := directory.CheckName("username", username); err != nil {
			return nil, "", err
		}
	}
	if err := doc.CheckNames(schema.User.Type()); err != nil {
		return nil, "", err
	}
	if text, err = doc.JSON(document.ForCreate); err != nil {
		return nil, "", err
	}
	fields = directory.Fields{}
	for m := range jsontext.Members(text) {
		if name := jsontext.Unquote(m.Key); !model.IsAccountState(casefold.String(name)) {
			fields[name] = json.RawMessage(m.Value)
		}
	}
	if username != "" {
		err = c.Accounts.MayClaim(c.Req, c.AppNumber(), username)
	}
	return fields, username, err
}
