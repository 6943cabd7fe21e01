package providers

import "github.com/trellisdb/trellis/api/internal/usergrid/accounts"

// callbackParams declares the parameters of the redirect from an identity provider.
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
	accounts.TTLParams
	IDToken       string `json:"id_token,omitempty" doc:"token issued by an OpenID Connect provider"`
	FBAccessToken string `json:"fb_access_token,omitempty" doc:"token issued by Facebook: an access token, or the ID token of Limited Login"`
	AppleCode     string `json:"authorization_code,omitempty" doc:"code that Apple issued with id_token; lets the server revoke the authorization when the user is deleted or unlinks Apple"`
}

type linkProviderRequest struct {
	accounts.ReauthRequest
	Provider     string `json:"provider,omitempty" doc:"name of the identity provider"`
	Token        string `json:"token,omitempty" doc:"token issued by the provider"`
	AppleCode    string `json:"authorization_code,omitempty" doc:"code that Apple issued with token"`
	LinkCode     string `json:"link_code,omitempty" doc:"result of authorizing with link=true"`
	CodeVerifier string `json:"code_verifier,omitempty" doc:"PKCE verifier of link_code"`
}

type unlinkParams struct {
	ID string `json:"id" example:"9f86d0" doc:"ID of the link"`
}

type providerParams struct {
	ProviderKey string `json:"provider_key" example:"google" doc:"name of the provider"`
}

type providerRequest struct {
	Type         string   `json:"type,omitempty" doc:"github or apple; omit it for OpenID Connect and Facebook"`
	Issuer       string   `json:"issuer,omitempty" doc:"OpenID Connect issuer URL"`
	ClientIDs    []string `json:"client_ids,omitempty" doc:"accepted token audiences"`
	ClientSecret string   `json:"client_secret,omitempty"`
	AuthMethod   string   `json:"token_endpoint_auth_method,omitempty" doc:"how to send client_secret to an OpenID Connect issuer: client_secret_basic or client_secret_post"`
	Button       string   `json:"button,omitempty" doc:"label on the sign-in page"`
	Scope        string   `json:"scope,omitempty" doc:"scopes to request"`
	AppID        string   `json:"app_id,omitempty" doc:"Facebook app ID"`
	AppSecret    string   `json:"app_secret,omitempty" doc:"Facebook app secret"`
	BaseURL      string   `json:"base_url,omitempty" doc:"URL of a GitHub Enterprise host"`
	TeamID       string   `json:"team_id,omitempty" doc:"Apple team ID"`
	KeyID        string   `json:"key_id,omitempty" doc:"ID of the Apple key"`
	PrivateKey   string   `json:"private_key,omitempty" doc:"Apple key, in PEM format"`
}
