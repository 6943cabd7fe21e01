package accounts

import (
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Request parameters of the second step of a sign-in.
const (
	MFATokenParam = "mfa_token"
	MFACodeParam  = "mfa_code"
)

// pendingLifetime is the time allowed for the second step of a sign-in.
const pendingLifetime = 10 * time.Minute

// SignInStep is the step that an account must complete after its first factor.
type SignInStep byte

// Steps of a sign-in.
const (
	StepNone   SignInStep = iota // the sign-in is complete
	stepCode                     // the user must enter a one-time code or a recovery code
	StepEnroll                   // the user must set up a second factor
)

// Destination specifies the result of a sign-in: an access token, or a redirect with an
// authorization code if page is set.
type Destination struct {
	Life int64          // token lifetime in milliseconds; 0 means no expiry
	Page *Authorization // validated request of the hosted sign-in page
	// MultiFactor is set if the method verified two factors by itself, so that no code is needed.
	MultiFactor bool
	// NeedsFactor is set if the method's evidence suffices only together with a second factor that
	// the account already has.
	NeedsFactor bool
	Link        *entity.IdentityLink // identity that joins the account once all factors are passed; may be nil
	Devices     []entity.ID          // devices that pass to the new session; see [Call.SessionDevices]
}

// Purpose returns the purpose of the challenge that continues a sign-in. It binds a sign-in on the
// hosted page to its authorization request.
func (d Destination) Purpose() string {
	if d.Page == nil {
		return "mfa"
	}
	return fmt.Sprintf("mfa page %q %q %q", d.Page.ClientID, d.Page.RedirectURI, d.Page.CodeChallenge)
}

// CompleteSignIn continues a sign-in whose first factor has been verified. Every sign-in method
// must end by calling it, with the account as it was read for that verification. It returns the
// token or the redirect if no second factor is needed, and otherwise asks the client for the next
// step.
func (c *Call) CompleteSignIn(a *directory.Account, to Destination) (*wire.Response, error) {
	if err := c.Accounts.CheckCanSignIn(a); err != nil {
		return nil, OAuthError(err)
	}
	step, err := c.NextStep(a)
	if err != nil {
		return nil, err
	}
	args := wire.Args{Req: c.Req}
	switch code := args.Get(MFACodeParam); {
	case step != stepCode && to.NeedsFactor: // The factor was removed concurrently.
		return nil, OAuthError(fault.New(fault.InvalidGrant, "second factor of the account was removed; sign in again"))
	case step == stepCode && to.MultiFactor:
		return c.FinishSignIn(a, to)
	case step == StepNone:
		resp, err := c.FinishSignIn(a, to)
		if err != nil {
			return nil, err
		}
		// A factor that was enabled concurrently may have missed the new token when it revoked the
		// account's sessions. In that case, never reveal the token.
		step, err = c.NextStep(a)
		if err == nil && step == StepNone {
			return resp, nil
		}
		if c.Req.InSession() {
			c.Req.ClearSessionToken()
		}
		if err != nil {
			return nil, err
		}
	case step == stepCode && code != "" && to.Page == nil:
		c.Result = resultSecondFactor
		c.countSignIn(nil)
		c.StartAttempt("mfa")
		if err := records.Retry(func() error { return c.useCode(a, code, false) }); err != nil {
			return nil, OAuthMFAError(err)
		}
		return c.FinishSignIn(a, to)
	}
	c.Req.Audit.SignIn.Failure = fault.MFARequired
	c.Result = resultSecondFactor
	forms := c.Accounts.secondFactorForms
	if to.Page != nil && forms == nil {
		return nil, &wire.OAuthError{Status: 403, Code: fault.MFARequired, Description: "account requires a second factor, which the sign-in page does not support"}
	}
	token, err := c.NewPending(a, step, to)
	switch {
	case err != nil:
		return nil, err
	case to.Page != nil:
		return forms.Render(c, to.Page, a, step, token)
	case step == StepEnroll:
		return nil, &wire.OAuthError{Status: 403, Code: fault.MFAEnrollmentRequired, MFAToken: token, Description: "application requires two-factor authentication; send mfa_token to POST /users/me/_mfa"}
	}
	return nil, &wire.OAuthError{Status: 403, Code: fault.MFARequired, MFAToken: token, Description: "account has a second factor; send mfa_token and mfa_code with grant_type mfa"}
}

// FinishSignIn issues the token or authorization code for an account that has passed all of its
// factors. Sign-in methods must call [Call.CompleteSignIn] instead.
func (c *Call) FinishSignIn(a *directory.Account, to Destination) (*wire.Response, error) {
	if err := c.joinByEmail(a, to.Link); err != nil {
		return nil, err
	}
	c.Result = resultSuccess
	if to.Page != nil && to.Page.AddPasskey && c.Accounts.passkeyForm != nil {
		c.Req.Audit.SignIn.Granted = true
		return c.Accounts.passkeyForm(c, to.Page, a)
	}
	if to.Page != nil {
		return c.redirectWithCode(to.Page, a)
	}
	g, err := c.Accounts.IssueToken(c.Req.Context(), a, to.Life)
	if err != nil {
		c.Result = resultFailure
		return nil, OAuthError(err)
	}
	if err := c.Relink(a, to.Devices, g.Token); err != nil {
		return nil, err
	}
	return c.tokenResponse(a, g)
}

// NextStep returns the step that an account must complete after its first factor. An administrator
// never has to enroll in order to sign in, because an organization's requirement restricts only
// access to that organization.
func (c *Call) NextStep(a *directory.Account) (SignInStep, error) {
	factor, err := c.ReadFactor(a)
	if err != nil {
		return stepCode, err
	}
	if factor.Exists() {
		return stepCode, nil
	}
	if a.App == entity.Management {
		return StepNone, nil
	}
	required, err := c.RequiresMFA(a)
	if err != nil {
		return StepEnroll, err
	}
	if required {
		return StepEnroll, nil
	}
	return StepNone, nil
}

// PendingSignIn is the payload of an mfa_token.
type PendingSignIn struct {
	Account string               `json:"a"`
	State   string               `json:"s"` // result of CredentialState
	Step    SignInStep           `json:"n"`
	Link    *entity.IdentityLink `json:"l,omitempty"`
}

// CredentialState returns the revision of an account in the form that challenges contain.
func CredentialState(a *directory.Account) string { return fmt.Sprintf("%x", a.Revision()) }

// NewPending returns the mfa_token with which a client can complete the given step.
func (c *Call) NewPending(a *directory.Account, step SignInStep, to Destination) (string, error) {
	return c.Accounts.SealChallenge(a.App, to.Purpose(), pendingLifetime, PendingSignIn{a.ID.String(), CredentialState(a), step, to.Link})
}

// HasAdminMFAToken reports whether text contains an unexpired mfa_token that the token endpoint has
// issued to an administrator. Such a token has no recognizable format, so it must be decrypted.
func (s *Accounts) HasAdminMFAToken(text string) bool {
	const minLength = 100 // encoded size of a nonce, a tag and a UUID
	for word := range auth.Words(text) {
		if len(word) < minLength {
			continue
		}
		if _, ok := s.UnsealChallenge(entity.Management, Destination{}.Purpose(), word, new(PendingSignIn)); ok {
			return true
		}
	}
	return false
}

// Pending is a sign-in that is waiting for its second step.
type Pending struct {
	Account *directory.Account
	Step    SignInStep
	use     command.RecordChange // marks the mfa_token as used
	link    *entity.IdentityLink
}

// BadPending returns the error for an invalid or expired mfa_token.
func BadPending() error { return fault.New(fault.InvalidGrant, "invalid or expired mfa_token") }

// OpenPending validates an mfa_token. It returns an InvalidGrant error if the token is unusable or
// the account can no longer sign in.
func (c *Call) OpenPending(text string, to Destination) (p Pending, err error) {
	var payload PendingSignIn
	use, ok, err := c.Accounts.OpenChallenge(c.Req.Context(), c.AppNumber(), to.Purpose(), text, &payload)
	if err != nil {
		return p, err
	}
	if !ok {
		return p, BadPending()
	}
	a, err := c.Directory.FindAccount(Latest(c.Req.Context()), c.AppNumber(), payload.Account)
	if err != nil {
		return p, err
	}
	if a == nil || CredentialState(a) != payload.State {
		return p, BadPending()
	}
	return Pending{a, payload.Step, use, payload.Link}, c.Accounts.CheckCanSignIn(a)
}

// PassSecondStep verifies a code for a pending sign-in, and uses up both the code and the
// mfa_token.
func (c *Call) PassSecondStep(token, code string, to Destination) (a *directory.Account, err error) {
	c.StartAttempt("mfa")
	var link *entity.IdentityLink
	err = records.Retry(func() error {
		p, err := c.OpenPending(token, to)
		AuditAttempt(c.Req.Context(), c.AppNumber(), "mfa", p.Account)
		if err != nil {
			return err
		}
		switch a, link = p.Account, p.link; p.Step {
		case stepCode:
			return c.useCode(a, code, false, p.use)
		case StepNone: // The user has just enrolled on the hosted page.
			c.Evidence |= account.SecondFactor
			_, err := c.Accounts.Do(c.Req.Context(), a.App, records.Change(p.use))
			return err
		default:
			return BadPending()
		}
	})
	if err == nil {
		err = c.joinByEmail(a, link)
	}
	return a, err
}

// OAuthMFAError is like oauth, but also converts the error for a wrong code.
func OAuthMFAError(err error) error {
	if fault.Is(err, fault.MFAInvalidCode) {
		return wire.OAuth(err)
	}
	return OAuthError(err)
}

// RequiresMFA reports whether an account's application, or one of its organizations, requires a
// second factor.
func (c *Call) RequiresMFA(a *directory.Account) (bool, error) {
	if a.App == entity.Management {
		required, err := c.Directory.RequiresMFA(c.Req.Context(), a.ID)
		return required && !a.Superuser(), err
	}
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	return err == nil && app.SignIn.RequireMFA, err
}
