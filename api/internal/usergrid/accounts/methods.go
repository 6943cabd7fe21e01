package accounts

import (
	"fmt"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// GrantType declares a value of the grant_type parameter of the token endpoints.
type GrantType struct {
	Name      string
	UsersOnly bool // whether the endpoint for administrators rejects the grant
	// SignIn verifies the request's credentials and passes the account to the sign-in gate.
	SignIn func(*Call, Destination) (*wire.Response, error)
}

// AddGrantTypes registers grant types with the token endpoints. It panics if a name is already
// registered. It must be called before the server serves requests.
func (s *Accounts) AddGrantTypes(types ...GrantType) {
	if s.grantTypes == nil {
		s.grantTypes = map[string]GrantType{}
	}
	for _, t := range types {
		if _, exists := s.grantTypes[t.Name]; exists {
			panic(fmt.Sprintf("accounts: grant type %q is registered twice", t.Name))
		}
		s.grantTypes[t.Name] = t
	}
}

// PageHandler handles a request to the hosted sign-in page. The authorization request w has been
// validated, but the user has not been authenticated.
type PageHandler func(c *Call, w *Authorization) (*wire.Response, error)

// PageMethod declares an alternative to entering a password on the hosted sign-in page.
type PageMethod struct {
	// Offer adds the method to the sign-in form w, if the request may use the method.
	Offer func(c *Call, w *Authorization) error
	// Start, if not nil, handles a GET request that selects the method. It returns nil and no error
	// for any other GET request. The redirect URI may be missing or not allowed.
	Start PageHandler
	// Submit handles a submitted form in which one of Fields is not empty. It is called only if the
	// form has passed the CSRF check and the redirect URI is allowed.
	Submit PageHandler
	Fields []string // form fields that select Submit; if there are none, Submit may be nil
}

// AddPageMethod adds a method to the hosted sign-in page. If a request selects several methods, the
// one that was added first handles it. It must be called before the server serves requests.
func (s *Accounts) AddPageMethod(m PageMethod) { s.pageMethods = append(s.pageMethods, m) }

// SecondFactorForms declares the forms that follow the first factor on the hosted sign-in page.
type SecondFactorForms struct {
	// Render returns the form for the step that account a must complete. token is the mfa_token.
	Render func(c *Call, w *Authorization, a *directory.Account, step SignInStep, token string) (*wire.Response, error)
	// Submit handles a submitted form with an mfa_token, under the conditions of [PageMethod.Submit].
	Submit func(c *Call, w *Authorization, token string) (*wire.Response, error)
}

// SetSecondFactorForms registers the forms for second factors. Without them, the hosted page
// rejects every account that needs a second factor. It must be called before the server serves
// requests.
func (s *Accounts) SetSecondFactorForms(forms *SecondFactorForms) { s.secondFactorForms = forms }

// PasskeyForm renders the form that creates a passkey for an account that has passed all of its
// factors. The handler of that form must end the sign-in with [Call.FinishSignIn].
type PasskeyForm func(c *Call, w *Authorization, a *directory.Account) (*wire.Response, error)

// SetPasskeyForm registers the form for users who choose to create a passkey after signing in.
// Without it, that choice is ignored. It must be called before the server serves requests.
func (s *Accounts) SetPasskeyForm(form PasskeyForm) { s.passkeyForm = form }

// OfferPageMethods adds the methods that the request may use to the sign-in form w.
func (c *Call) OfferPageMethods(w *Authorization) error {
	for _, m := range c.Accounts.pageMethods {
		if err := m.Offer(c, w); err != nil {
			return err
		}
	}
	return nil
}

// StartPageMethod passes a GET request for the hosted page to the method that it selects. It
// returns nil and no error if the request selects none.
func (c *Call) StartPageMethod(w *Authorization) (*wire.Response, error) {
	for _, m := range c.Accounts.pageMethods {
		if m.Start == nil {
			continue
		}
		if resp, err := m.Start(c, w); resp != nil || err != nil {
			return resp, err
		}
	}
	return nil, nil
}

// SubmitPageMethod passes a submitted form to the handler for second factors or to the method that
// it selects. It returns nil and no error if the form is for neither. The caller must have checked
// the form's CSRF token and the redirect URI.
func (c *Call) SubmitPageMethod(w *Authorization) (*wire.Response, error) {
	if forms := c.Accounts.secondFactorForms; forms != nil {
		args := wire.Args{Req: c.Req}
		if token := args.Get(MFATokenParam); token != "" {
			return forms.Submit(c, w, token)
		}
	}
	args := wire.Args{Req: c.Req}
	var submit PageHandler
	for _, m := range c.Accounts.pageMethods {
		for _, field := range m.Fields {
			if args.Get(field) != "" && submit == nil {
				submit = m.Submit
			}
		}
	}
	if args.Err != nil || submit == nil {
		return nil, args.Err
	}
	return submit(c, w)
}
