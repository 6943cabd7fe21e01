package authorize

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
)

// SignUp returns the sign-up form of the hosted page. The form enforces no rules of its own.
// It passes a POST /users to serveData, which must be the handler of the data route.
func SignUp(serveData wire.Handler) accounts.PageMethod {
	return accounts.PageMethod{
		Offer: func(c *accounts.Call, w *accounts.Authorization) error {
			w.SignUp = maySignUp(c, w)
			return nil
		},
		Start: startSignUp,
		Submit: func(c *accounts.Call, w *accounts.Authorization) (*wire.Response, error) {
			return submitSignUp(c, w, serveData)
		},
		Fields: []string{pages.SignUpField},
	}
}

func usersPath() []string { return []string{accounts.UserRealm.Rules.Collection} }

// maySignUp reports whether the request may use the sign-up form. The caller must be a guest, so
// that the permissions and rate limits of guests apply.
func maySignUp(c *accounts.Call, w *accounts.Authorization) bool {
	return w.HasTarget() && c.Req.App != nil && c.Req.Principal.Kind == auth.Anonymous && c.Req.Access.May(auth.Post, usersPath())
}

func newSignUpForm(c *accounts.Call, w *accounts.Authorization) (pages.SignUp, error) {
	profile, err := c.ProfileForm()
	profile = slices.DeleteFunc(profile, func(f pages.ProfileField) bool { return f.Name == "username" })
	return pages.SignUp{SignIn: w.SignIn, Profile: profile}, err
}

func startSignUp(c *accounts.Call, w *accounts.Authorization) (*wire.Response, error) {
	if c.Req.Query(pages.SignUpField) != "true" || !maySignUp(c, w) {
		return nil, nil
	}
	form, err := newSignUpForm(c, w)
	if err != nil {
		return nil, err
	}
	return accounts.Page(c.Pages.SignUp(c.Visit(), form)), nil
}

// submitSignUp creates a user. If the user needs no activation, it also signs the user in.
func submitSignUp(c *accounts.Call, w *accounts.Authorization, serveData wire.Handler) (*wire.Response, error) {
	if !maySignUp(c, w) {
		return SignInForm(c, w, pages.SignUpClosed)
	}
	rules, err := c.SignUpRules()
	if err != nil {
		return nil, err
	}
	form, err := newSignUpForm(c, w)
	if err != nil {
		return nil, err
	}
	err = createUser(c, &form, w.Password, serveData)
	if fault.ClientError(err) != nil {
		form.Status, _ = wire.Describe(err)
		form.Message = pages.ErrorMessage(err)
		return accounts.Page(c.Pages.SignUp(c.Visit(), form)), nil
	}
	if err != nil {
		return nil, err
	}
	switch {
	case rules.Confirm && rules.Approve:
		w.Notice = pages.ConfirmAndAwaitApproval
	case rules.Confirm:
		w.Notice = pages.ConfirmAccount
	case rules.Approve:
		w.Notice = pages.AwaitApproval
	default:
		return signInWithPassword(c, w)
	}
	return SignInForm(c, w, nil)
}

// createUser reads the remaining fields into form, and creates the user that it describes.
func createUser(c *accounts.Call, form *pages.SignUp, password string, serveData wire.Handler) error {
	args := wire.Args{Req: c.Req}
	form.Email = args.Get("email")
	user, err := c.ReadProfileForm(form.Profile)
	if err := cmp.Or(err, args.Err); err != nil {
		return err
	}
	if form.Username == "" || form.Email == "" || password == "" {
		return pages.SignUpIncomplete.Err()
	}
	user.Set("username", form.Username)
	user.Set("email", form.Email)
	user.Set("password", password)
	req := c.Req.As(c.Req.Principal, c.Req.Access, "POST", usersPath())
	req.SetJSON(user.JSON())
	_, err = serveData(req)
	return err
}
