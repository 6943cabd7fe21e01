package authorize

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

type oauthParams struct {
	ResponseType        string `json:"response_type,omitempty" example:"code" doc:"must be code"`
	ClientID            string `json:"client_id,omitempty" doc:"client ID of the application"`
	RedirectURI         string `json:"redirect_uri,omitempty" doc:"URL to which the browser is redirected"`
	Scope               string `json:"scope,omitempty" doc:"requested scope"`
	State               string `json:"state,omitempty" doc:"opaque value that is returned unchanged"`
	CodeChallenge       string `json:"code_challenge,omitempty" doc:"PKCE challenge"`
	CodeChallengeMethod string `json:"code_challenge_method,omitempty" doc:"method of the PKCE challenge"`
	Username            string `json:"username,omitempty" doc:"username or email address"`
}

type authorizeParams struct {
	oauthParams
	Provider string `json:"provider,omitempty" doc:"identity provider to redirect to"`
	Link     bool   `json:"link,omitempty" doc:"return a link_code instead of signing in with the provider"`

	SignUp         bool `json:"sign_up,omitempty" doc:"show the sign-up form, if guests may create users in the application"`
	ForgotPassword bool `json:"forgot_password,omitempty" doc:"show the form that requests a password reset"`
}

// authorizeRequest is open because the hosted pages add fields of their own.
type authorizeRequest struct {
	route.Open
	oauthParams
	accounts.ReauthRequest
}
