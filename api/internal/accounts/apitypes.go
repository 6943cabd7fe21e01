package accounts

import (
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/route"
)

// This file declares the parameters, requests and responses of the package's routes.

// pageOrJSON is the response of a route that serves both browsers and API clients.
var pageOrJSON = route.Content{"text/html": route.File{}, route.JSON: emailLinkResult{}}

type emailLinkResult struct {
	route.Envelope
	Status string `json:"status,omitempty" doc:"confirmed_awaiting_activation if approval is still required"`
}

type ttlParams struct {
	TTL int64 `json:"ttl,omitempty" doc:"token lifetime, in milliseconds"`
}

type tokenParams struct {
	ttlParams
	GrantType    string `json:"grant_type,omitempty" enum:"password,pin,mfa,passkey,email_code,anonymous,client_credentials,authorization_code" doc:"way to sign in"`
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

type adminTokenResponse struct {
	issuedToken
	User            directory.AdminObject `json:"user,omitzero"`
	PasswordChanged int64                 `json:"passwordChanged,omitempty" doc:"time of the last password change, in Unix milliseconds"`
}

type userTokenResponse struct {
	issuedToken
	User      route.Entity `json:"user,omitzero"`
	Anonymous bool         `json:"anonymous,omitempty" doc:"whether the user has no credentials"`
}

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
}

// authorizeRequest is open because the hosted pages add fields of their own.
type authorizeRequest struct {
	route.Open
	oauthParams
	reauthRequest
}

type callbackParams struct {
	Code  string `json:"code,omitempty" doc:"authorization code issued by the provider"`
	State string `json:"state,omitempty" doc:"value that was sent to the provider"`
	Iss   string `json:"iss,omitempty" doc:"issuer of the code"`
	Error string `json:"error,omitempty" doc:"error code of the provider"`
	Name  string `json:"name,omitempty" doc:"name of the user, from Apple"`
}

type callbackRequest struct {
	callbackParams
	User string `json:"user,omitempty" doc:"profile of the user as JSON, from Apple"`
}

type socialRequest struct {
	ttlParams
	IDToken       string `json:"id_token,omitempty" doc:"token issued by an OpenID Connect provider"`
	FBAccessToken string `json:"fb_access_token,omitempty" doc:"token issued by Facebook"`
}

type emailRequest struct {
	Email string `json:"email" doc:"email address of the account"`
}

type emailChallenge struct {
	EmailToken string `json:"email_token" doc:"token to send with the code"`
	ExpiresIn  int    `json:"expires_in" doc:"lifetime of the code, in seconds"`
}

type passkeyOptions struct {
	PublicKey route.Object `json:"publicKey" doc:"options for navigator.credentials"`
}

type reauthRequest struct {
	Password string `json:"password,omitempty" doc:"the caller's password"`
	MFACode  string `json:"mfa_code,omitempty" doc:"one-time code or recovery code"`
}

type linkProviderRequest struct {
	reauthRequest
	Provider     string `json:"provider,omitempty" doc:"name of the identity provider"`
	Token        string `json:"token,omitempty" doc:"token issued by the provider"`
	LinkCode     string `json:"link_code,omitempty" doc:"result of authorizing with link=true"`
	CodeVerifier string `json:"code_verifier,omitempty" doc:"PKCE verifier of link_code"`
}

type unlinkParams struct {
	ID string `json:"id" example:"9f86d0" doc:"ID of the link"`
}

type upgradeRequest struct {
	Email    string `json:"email"`
	Password string `json:"password"`
	Username string `json:"username,omitempty"`
}

type upgradedUser struct {
	Activated bool   `json:"activated" doc:"whether the user can sign in"`
	Email     string `json:"email"`
	Username  string `json:"username"`
	UUID      string `json:"uuid"`
}

// AdminRequest describes the fields of a new administrator. Other fields are custom properties.
type AdminRequest struct {
	route.Open
	Email    string `json:"email"`
	Password string `json:"password,omitempty"`
	Username string `json:"username,omitempty" doc:"defaults to the email address"`
	Name     string `json:"name,omitempty" doc:"display name; defaults to the email address"`
}

type inviteRequest struct {
	AdminRequest
	Invite bool `json:"invite,omitempty" doc:"if false, do not invite an existing account"`
}

type adminUpdate struct {
	route.Open
	Username    string `json:"username,omitempty"`
	Name        string `json:"name,omitempty" doc:"display name"`
	Email       string `json:"email,omitempty"`
	Proven      bool   `json:"proven,omitempty" doc:"mark the address as proven; superuser only"`
	MFACode     string `json:"mfa_code,omitempty" doc:"required for a new username or email if the account has a second factor"`
	Password    string `json:"password,omitempty" doc:"current password"`
	OldPassword string `json:"oldpassword,omitempty" doc:"current password, for setting newpassword"`
	NewPassword string `json:"newpassword,omitempty"`
}

type passwordRequest struct {
	NewPassword string `json:"newpassword"`
	OldPassword string `json:"oldpassword,omitempty" doc:"current password; required of the account's owner"`
	Password    string `json:"password,omitempty" doc:"alternative to oldpassword"`
}

type shallowParams struct {
	Shallow bool `json:"shallow,omitempty" doc:"omit the applications and members of organizations"`
}

type invitedParams struct {
	Invited bool `json:"invited,omitempty" doc:"list pending invitations instead"`
}

type organizationsParams struct {
	invitedParams
	Deleted bool `json:"deleted,omitempty" doc:"list deleted organizations instead"`
}

// memberObject describes a member. For a non-member, it has only the identifier in the request.
type memberObject struct {
	*directory.AdminObject
	Invited bool `json:"invited,omitempty" doc:"whether an invitation is pending"`
}

type memberData struct {
	User memberObject `json:"user"`
}

type memberUpdateResult struct {
	route.Envelope
	Data memberData `json:"data,omitzero" doc:"absent if the body updated the account"`
}

type revokeParams struct {
	Token string `json:"token,omitempty" doc:"token to revoke"`
}

type linkParams struct {
	Token string `json:"token,omitempty" doc:"token from the link in the email"`
}

type activateParams struct {
	linkParams
	Confirm bool `json:"confirm,omitempty" doc:"whether to send a notification email"`
}

type linkRequest struct {
	Token    string `json:"token" doc:"token from the link in the email"`
	Password string `json:"password,omitempty" doc:"password of the account, which proves the address"`
}

type captchaFields struct {
	Challenge string `json:"recaptcha_challenge_field,omitempty" doc:"challenge, if the server requires one"`
	Solution  string `json:"recaptcha_response_field,omitempty" doc:"solution of the challenge"`
}

type resetEmailRequest struct {
	emailRequest
	captchaFields
}

type resetRequest struct {
	linkParams
	captchaFields
	Password1 string `json:"password1,omitempty" doc:"new password"`
	Password2 string `json:"password2,omitempty" doc:"new password again"`
	Password  string `json:"password,omitempty" doc:"current password, to prove the address instead"`
	Stranger  bool   `json:"stranger,omitempty" doc:"remove the address from an account that is not the recipient's"`

	NewPassword     string `json:"newpassword,omitempty" doc:"with stranger, the password of a new account for the address"`
	MFACode         string `json:"mfa_code,omitempty" doc:"required if the account has a second factor and has not proven the address"`
	KeepCredentials bool   `json:"keep_credentials,omitempty" doc:"keep passkeys and providers; applies only to a proven address"`
}

type mfaPolicy struct {
	Required bool `json:"required" doc:"whether administrators must have a second factor"`
}

type startMFARequest struct {
	Password string `json:"password,omitempty" doc:"the caller's password"`
	MFAToken string `json:"mfa_token,omitempty" doc:"token of a sign-in that requires enrollment"`
}

type mfaSetup struct {
	QRCode string `json:"qr_code" doc:"data URL of an image that encodes uri"`
	Secret string `json:"secret" doc:"shared secret, in Base32"`
	URI    string `json:"uri" doc:"otpauth URI for authenticator apps"`
}

type codeParams struct {
	MFACode string `json:"mfa_code,omitempty" doc:"one-time code or recovery code"`
}

type codeRequest struct {
	MFACode string `json:"mfa_code" doc:"one-time code"`
}

type confirmMFARequest struct {
	codeRequest
	ttlParams
	MFAToken string `json:"mfa_token,omitempty" doc:"token of a sign-in that requires enrollment"`
}

type mfaStatus struct {
	Enabled           bool `json:"enabled" doc:"whether the account has a second factor"`
	RecoveryCodesLeft int  `json:"recovery_codes_left" doc:"number of unused recovery codes"`
	Required          bool `json:"required" doc:"whether the account must have a second factor"`
}

type recoveryCodesResult struct {
	route.Envelope
	RecoveryCodes []string `json:"recovery_codes" doc:"single-use codes"`
}

type addPasskeyRequest struct {
	Credential route.Object `json:"credential" doc:"WebAuthn attestation"`
	Name       string       `json:"name,omitempty" doc:"label of the passkey"`
}

type renamePasskeyRequest struct {
	Name string `json:"name" doc:"label of the passkey"`
}

type providerParams struct {
	ProviderKey string `json:"provider_key" example:"google" doc:"name of the provider"`
}

type providerRequest struct {
	Type         string   `json:"type,omitempty" doc:"github or apple; omit it for OpenID Connect and Facebook"`
	Issuer       string   `json:"issuer,omitempty" doc:"OpenID Connect issuer URL"`
	ClientIDs    []string `json:"client_ids,omitempty" doc:"accepted token audiences"`
	ClientSecret string   `json:"client_secret,omitempty"`
	Button       string   `json:"button,omitempty" doc:"label on the sign-in page"`
	Scope        string   `json:"scope,omitempty" doc:"scopes to request"`
	AppID        string   `json:"app_id,omitempty" doc:"Facebook app ID"`
	AppSecret    string   `json:"app_secret,omitempty" doc:"Facebook app secret"`
	BaseURL      string   `json:"base_url,omitempty" doc:"URL of a GitHub Enterprise host"`
	TeamID       string   `json:"team_id,omitempty" doc:"Apple team ID"`
	KeyID        string   `json:"key_id,omitempty" doc:"ID of the Apple key"`
	PrivateKey   string   `json:"private_key,omitempty" doc:"Apple key, in PEM format"`
}

type pinRequest struct {
	PIN      string `json:"pin"`
	Password string `json:"password,omitempty" doc:"required of the account's owner"`
}

type deactivatedResult struct {
	route.Envelope
	Entities []route.Entity `json:"entities" doc:"the user"`
}

type credentialsRequest struct {
	Credentials *importedCredentials `json:"credentials"`
}

type importedCredentials struct {
	Secret       string   `json:"secret" doc:"password hash"`
	CryptoChain  []string `json:"cryptoChain,omitempty" doc:"hash algorithms that were applied, in order"`
	HashType     string   `json:"hashType,omitempty" doc:"hash type of a record without cryptoChain"`
	Cipher       string   `json:"cipher,omitempty" doc:"algorithm of a record without cryptoChain"`
	SecondFactor bool     `json:"secondFactor,omitempty" doc:"whether the password is not sufficient to sign in"`
}

type credentialsResult struct {
	route.Envelope
	Credentials credentialRecord `json:"credentials,omitzero" doc:"absent if the user has no password"`
}
