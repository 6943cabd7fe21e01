package accounts

import (
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
)

// TTLParams declares the parameter that sets the lifetime of a new token.
type TTLParams struct {
	TTL int64 `json:"ttl,omitempty" doc:"token lifetime, in milliseconds"`
}

type tokenParams struct {
	TTLParams
	GrantType    string `json:"grant_type,omitempty" enum:"password,pin,mfa,passkey,email_code,anonymous,client_credentials,authorization_code" doc:"way to sign in"`
	Renewable    bool   `json:"renewable,omitempty" doc:"for an administrator's password grant: start a session whose tokens last 30 days and can be refreshed until it is revoked"`
	Username     string `json:"username,omitempty" doc:"username or email address"`
	Email        string `json:"email,omitempty" doc:"alternative to username"`
	Password     string `json:"password,omitempty" doc:"password; prefer sending it in the request body"`
	PIN          string `json:"pin,omitempty" doc:"PIN of an application user"`
	ClientID     string `json:"client_id,omitempty" doc:"client ID of an application or organization"`
	ClientSecret string `json:"client_secret,omitempty" doc:"secret of that client"`
	Code         string `json:"code,omitempty" doc:"authorization code or emailed code"`
	RedirectURI  string `json:"redirect_uri,omitempty" doc:"URL that received the authorization code"`
	CodeVerifier string `json:"code_verifier,omitempty" doc:"PKCE verifier"`
	EmailToken   string `json:"email_token,omitempty" doc:"token that was returned when the code was emailed"`
	MFAToken     string `json:"mfa_token,omitempty" doc:"token from the first step of the sign-in"`
	MFACode      string `json:"mfa_code,omitempty" doc:"one-time code or recovery code"`
}

type tokenRequest struct {
	tokenParams
	Credential route.Object `json:"credential,omitempty" doc:"WebAuthn assertion"`
}

type issuedToken struct {
	AccessToken   string                       `json:"access_token,omitempty" doc:"bearer token; absent in a portal session"`
	ExpiresIn     int64                        `json:"expires_in" doc:"lifetime of the token, in seconds"`
	Application   string                       `json:"application,omitempty" doc:"UUID of the application whose client signed in"`
	Organization  directory.OrganizationObject `json:"organization,omitzero" doc:"organization whose client signed in"`
	RecoveryCodes []string                     `json:"recovery_codes,omitempty" doc:"present if the request enabled a second factor"`
}

// AdminTokenResponse describes the response that carries an administrator's token.
type AdminTokenResponse struct {
	issuedToken
	User            directory.AdminObject `json:"user,omitzero"`
	PasswordChanged int64                 `json:"passwordChanged,omitempty" doc:"time of the last password change, in Unix milliseconds"`
}

// UserTokenResponse describes the response that carries an application user's token.
type UserTokenResponse struct {
	issuedToken
	User      route.Entity `json:"user,omitzero"`
	Anonymous bool         `json:"anonymous,omitempty" doc:"whether the user has no credentials"`
}

// EmailRequest describes a request that names the recipient of an email.
type EmailRequest struct {
	Email string `json:"email" doc:"email address of the account"`
}

// PasswordRequest describes a request that changes a password.
type PasswordRequest struct {
	NewPassword string `json:"newpassword"`
	OldPassword string `json:"oldpassword,omitempty" doc:"current password; required of the account's owner"`
	Password    string `json:"password,omitempty" doc:"alternative to oldpassword"`
}

// ReauthRequest describes the credentials that confirm a sensitive change.
type ReauthRequest struct {
	Password string `json:"password,omitempty" doc:"the caller's password"`
	MFACode  string `json:"mfa_code,omitempty" doc:"one-time code or recovery code"`
}
