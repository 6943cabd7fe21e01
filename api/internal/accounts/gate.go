package accounts

import (
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// Request parameters of the second step of a sign-in.
const (
	mfaTokenParam = "mfa_token"
	mfaCodeParam  = "mfa_code"
)

// pendingLifetime is the time allowed for the second step of a sign-in.
const pendingLifetime = 10 * time.Minute

// signInStep is the step that an account must complete after its first factor.
type signInStep byte

const (
	stepNone   signInStep = iota // the sign-in is complete
	stepCode                     // the user must enter a one-time code or a recovery code
	stepEnroll                   // the user must set up a second factor
)

// destination specifies the result of a sign-in: an access token, or a redirect with an
// authorization code if page is set.
type destination struct {
	life int64          // token lifetime in milliseconds; 0 means no expiry
	page *authorization // validated request of the hosted sign-in page
	// multiFactor is set if the method verified two factors by itself, so that no code is needed.
	multiFactor bool
	link        *entity.IdentityLink // identity that joins the account once all factors are passed; may be nil
}

// purpose returns the purpose of the challenge that continues a sign-in. It binds a sign-in on the
// hosted page to its authorization request.
func (d destination) purpose() string {
	if d.page == nil {
		return "mfa"
	}
	return fmt.Sprintf("mfa page %q %q %q", d.page.ClientID, d.page.RedirectURI, d.page.CodeChallenge)
}

// completeSignIn continues a sign-in whose first factor has been verified. Every sign-in method
// must end by calling it, with the account as it was read for that verification. It returns the
// token or the redirect if no second factor is needed, and otherwise asks the client for the next
// step.
func (c *Call) completeSignIn(a *directory.Account, to destination) (*wire.Response, error) {
	if err := c.accounts.checkCanSignIn(a); err != nil {
		return nil, oauth(err)
	}
	step, err := c.nextStep(a)
	if err != nil {
		return nil, err
	}
	args := wire.Args{Req: c.Req}
	switch code := args.Get(mfaCodeParam); {
	case step == stepCode && to.multiFactor:
		return c.finishSignIn(a, to)
	case step == stepNone:
		resp, err := c.finishSignIn(a, to)
		if err != nil {
			return nil, err
		}
		// A factor that was enabled concurrently may have missed the new token when it revoked the
		// account's sessions. In that case, never reveal the token.
		if step, err = c.nextStep(a); err != nil || step == stepNone {
			return resp, err
		}
		if c.Req.InSession() {
			c.Req.ClearSessionToken()
		}
	case step == stepCode && code != "" && to.page == nil:
		c.result = resultSecondFactor
		c.countSignIn(nil)
		c.startAttempt("mfa")
		if err := records.Retry(func() error { return c.useCode(a, code) }); err != nil {
			return nil, oauthMFA(err)
		}
		return c.finishSignIn(a, to)
	}
	c.Req.Audit.SignIn.Failure, c.result = fault.MFARequired, resultSecondFactor
	token, err := c.newPending(a, step, to)
	switch {
	case err != nil:
		return nil, err
	case to.page != nil && step == stepEnroll:
		return c.enrollmentForm(to.page, a, token, "")
	case to.page != nil:
		return c.codeForm(to.page, token, ""), nil
	case step == stepEnroll:
		return nil, &wire.OAuthError{Status: 403, Code: fault.MFAEnrollmentRequired, MFAToken: token, Description: "application requires two-factor authentication; send mfa_token to POST /users/me/_mfa"}
	}
	return nil, &wire.OAuthError{Status: 403, Code: fault.MFARequired, MFAToken: token, Description: "account has a second factor; send mfa_token and mfa_code with grant_type mfa"}
}

// finishSignIn issues the token or authorization code for an account that has passed all of its
// factors. Sign-in methods must call [Call.completeSignIn] instead.
func (c *Call) finishSignIn(a *directory.Account, to destination) (*wire.Response, error) {
	if err := c.joinByEmail(a, to.link); err != nil {
		return nil, err
	}
	c.result = resultSuccess
	if to.page != nil && to.page.AddPasskey {
		c.Req.Audit.SignIn.Granted = true
		return c.addPasskeyForm(to.page, a)
	}
	if to.page != nil {
		return c.redirectWithCode(to.page, a)
	}
	g, err := c.accounts.issue(c.Req.Context(), a, to.life)
	if err != nil {
		c.result = resultFailure
		return nil, oauth(err)
	}
	return c.tokenResponse(a, g)
}

// nextStep returns the step that an account must complete after its first factor. An administrator
// never has to enroll in order to sign in, because an organization's requirement restricts only
// access to that organization.
func (c *Call) nextStep(a *directory.Account) (signInStep, error) {
	factor, err := c.readFactor(a)
	if err != nil || factor.Exists() {
		return stepCode, err
	}
	if a.App == entity.Management {
		return stepNone, nil
	}
	if required, err := c.requiresMFA(a); err != nil || required {
		return stepEnroll, err
	}
	return stepNone, nil
}

// pendingSignIn is the payload of an mfa_token.
type pendingSignIn struct {
	Account string               `json:"a"`
	State   string               `json:"s"` // result of credentialState
	Step    signInStep           `json:"n"`
	Link    *entity.IdentityLink `json:"l,omitempty"`
}

// credentialState returns the revision of an account in the form that challenges contain.
func credentialState(a *directory.Account) string { return fmt.Sprintf("%x", a.Revision()) }

// newPending returns the mfa_token with which a client can complete the given step.
func (c *Call) newPending(a *directory.Account, step signInStep, to destination) (string, error) {
	return c.accounts.sealChallenge(a.App, to.purpose(), pendingLifetime, pendingSignIn{a.ID.String(), credentialState(a), step, to.link})
}

// pending is a sign-in that is waiting for its second step.
type pending struct {
	account *directory.Account
	step    signInStep
	use     command.RecordChange // marks the mfa_token as used
	link    *entity.IdentityLink
}

func badPending() error { return fault.New(fault.InvalidGrant, "invalid or expired mfa_token") }

// openPending validates an mfa_token. It returns an InvalidGrant error if the token is unusable or
// the account can no longer sign in.
func (c *Call) openPending(text string, to destination) (p pending, err error) {
	var payload pendingSignIn
	use, ok, err := c.accounts.openChallenge(c.Req.Context(), c.app(), to.purpose(), text, &payload)
	if err != nil {
		return p, err
	}
	if !ok {
		return p, badPending()
	}
	a, err := c.Directory.FindAccount(latest(c.Req.Context()), c.app(), payload.Account)
	if err != nil {
		return p, err
	}
	if a == nil || credentialState(a) != payload.State {
		return p, badPending()
	}
	return pending{a, payload.Step, use, payload.Link}, c.accounts.checkCanSignIn(a)
}

// passSecondStep verifies a code for a pending sign-in, and uses up both the code and the
// mfa_token.
func (c *Call) passSecondStep(token, code string, to destination) (a *directory.Account, err error) {
	c.startAttempt("mfa")
	var link *entity.IdentityLink
	err = records.Retry(func() error {
		p, err := c.openPending(token, to)
		auditAttempt(c.Req.Context(), c.app(), "mfa", p.account)
		if err != nil {
			return err
		}
		switch a, link = p.account, p.link; p.step {
		case stepCode:
			return c.useCode(a, code, p.use)
		case stepNone: // The user has just enrolled on the hosted page.
			c.evidence |= account.SecondFactor
			_, err := c.accounts.do(c.Req.Context(), a.App, records.Change(p.use))
			return err
		default:
			return badPending()
		}
	})
	if err == nil {
		err = c.joinByEmail(a, link)
	}
	return a, err
}

// secondFactorGrant handles the mfa grant, which is the second step of a sign-in.
func (c *Call) secondFactorGrant(life int64) (*wire.Response, error) {
	args := wire.Args{Req: c.Req}
	token, code := args.Get(mfaTokenParam), args.Get(mfaCodeParam)
	if args.Err != nil {
		return nil, args.Err
	}
	if token == "" || code == "" {
		return nil, wire.OAuth(fault.New(fault.InvalidRequest, "mfa_token and mfa_code are required"))
	}
	to := destination{life: life}
	a, err := c.passSecondStep(token, code, to)
	if err != nil {
		return nil, oauthMFA(err)
	}
	return c.finishSignIn(a, to)
}

// oauthMFA is like oauth, but also converts the error for a wrong code.
func oauthMFA(err error) error {
	if fault.Is(err, fault.MFAInvalidCode) {
		return wire.OAuth(err)
	}
	return oauth(err)
}
