package idp

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
)

// The methods with which a client sends its secret to a token endpoint (OpenID Connect Core,
// section 9).
const (
	SecretBasic = "client_secret_basic" // in the Authorization header
	SecretPost  = "client_secret_post"  // in the request body
)

// preferredAuthMethods returns the methods to try with an issuer that lists the given ones. The
// list does not reveal which method a client is registered for. [SecretBasic] is first, because it
// is the default of a registration.
func preferredAuthMethods(listed []string) []string {
	switch {
	case !slices.Contains(listed, SecretPost):
		return []string{SecretBasic}
	case !slices.Contains(listed, SecretBasic):
		return []string{SecretPost}
	}
	return []string{SecretBasic, SecretPost}
}

// authMethods returns the methods with which c tries to authenticate, in order.
func (c Client) authMethods(m metadata) []string {
	switch {
	case c.Apple != nil, c.Secret == "": // A public client sends only its ID, in the body.
		return []string{SecretPost}
	case c.AuthMethod != "":
		return []string{c.AuthMethod}
	}
	return m.authMethods
}

// redeem exchanges an authorization code at the token endpoint. If the issuer rejects the client's
// credentials, the code remains unused, so redeem tries the next method. verifier is empty if the
// authorization request had no PKCE challenge.
func (p *OIDC) redeem(ctx context.Context, c Client, config *oauth2.Config, code, verifier string) (*oauth2.Token, error) {
	if !wellFormed(code) {
		return nil, rejected("malformed authorization code")
	}
	doc, err := p.metadata.get(ctx)
	if err != nil {
		return nil, err
	}
	if c.Apple != nil {
		config.ClientSecret, err = c.Apple.clientSecret(c.Issuer, c.ID, p.now())
		if err != nil {
			return nil, unavailable(err)
		}
	}
	var options []oauth2.AuthCodeOption
	if verifier != "" {
		options = append(options, oauth2.VerifierOption(verifier))
	}
	var token *oauth2.Token
	for _, method := range c.authMethods(doc.value) {
		config.Endpoint.AuthStyle = oauth2.AuthStyleInHeader
		if method == SecretPost {
			config.Endpoint.AuthStyle = oauth2.AuthStyleInParams
		}
		token, err = config.Exchange(gooidc.ClientContext(ctx, p.client.http), code, options...)
		if !isClientRejected(err) {
			break
		}
	}
	if err != nil {
		return nil, exchangeError(err, code, config.ClientSecret, verifier)
	}
	return token, nil
}

// isClientRejected reports whether a token endpoint did not authenticate the client (RFC 6749,
// section 5.2).
func isClientRejected(err error) bool {
	response, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok {
		return false
	}
	return response.ErrorCode == "invalid_client" || response.Response.StatusCode == http.StatusUnauthorized
}

// exchangeError converts a token endpoint error to ErrRejected if the code is invalid, and to
// ErrUnavailable if the provider is unreachable or rejects the client's credentials.
func exchangeError(err error, secrets ...string) error {
	var retrieveErr *oauth2.RetrieveError
	if !errors.As(err, &retrieveErr) {
		return unavailable(truncateError(withoutURL(err, secrets...)))
	}
	if retrieveErr.ErrorCode == "invalid_grant" || retrieveErr.ErrorCode == "bad_verification_code" { // The latter is GitHub's.
		return rejected("provider rejected the authorization code")
	}
	cause := truncateError(withoutURL(fmt.Errorf("token endpoint returned status %d with error %q", retrieveErr.Response.StatusCode, strings.ToValidUTF8(retrieveErr.ErrorCode, "")), secrets...))
	return unavailable(cause)
}
