package providers

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const facebookName = "facebook"

// authMethodKey is the JSON name of [Provider.AuthMethod].
const authMethodKey = "token_endpoint_auth_method"

// usergridProviders returns the names of the identity providers that Usergrid supports. For
// compatibility, their settings are stored even if they are insufficient to verify tokens.
func usergridProviders() []string { return []string{facebookName, "foursquare", "pingident"} }

// Limits on provider settings.
const (
	maxProviderBytes = 16 << 10 // total size of one provider's settings
	MaxProviders     = 20       // providers per application
	maxSettingBytes  = 1024     // length of the issuer or any other string setting
	maxClients       = 50
	maxClientIDBytes = 255
	maxButtonBytes   = 40
)

// settingsOf returns pointers to the provider's string settings, keyed by JSON name.
func settingsOf(p *Provider) map[string]*string {
	return map[string]*string{
		"issuer": &p.Issuer, "app_id": &p.AppID, "app_secret": &p.AppSecret, "button": &p.Button, "scope": &p.Scope, "client_secret": &p.ClientSecret,
		"type": &p.Type, "base_url": &p.BaseURL, "team_id": &p.TeamID, "key_id": &p.KeyID, "private_key": &p.PrivateKey,
		authMethodKey: &p.AuthMethod,
	}
}

// ReadProvider parses and validates a provider's JSON settings. It returns an IllegalArgument error
// if they are incomplete or inconsistent, and an EntityTooLarge error if they exceed 16 KiB.
func ReadProvider(name string, settings []byte) (*Provider, error) {
	if len(settings) > maxProviderBytes {
		return nil, fault.New(fault.EntityTooLarge, "provider settings must be at most %d bytes long (got %d)", maxProviderBytes, len(settings))
	}
	var all map[string]json.RawMessage
	if err := json.Unmarshal(settings, &all); err != nil {
		return nil, fault.Wrap(err, fault.IllegalArgument, "provider settings must be a JSON object")
	}
	p := &Provider{ClientIDs: stringList(all["client_ids"])}
	fields := settingsOf(p)
	// Settings in Usergrid's format may use these names for values that have no effect.
	if all["client_ids"] == nil && slices.Contains(usergridProviders(), name) {
		for _, key := range []string{"type", "base_url", "team_id", "key_id", "private_key", authMethodKey} {
			delete(fields, key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		to := fields[key]
		if _, sent := all[key]; !sent {
			continue
		}
		if given := stringList(all[key]); len(given) == 1 {
			*to = given[0]
		}
		if *to == "" || len(*to) > maxSettingBytes {
			return nil, fault.New(fault.IllegalArgument, "%s must be a non-empty string of at most %d bytes", key, maxSettingBytes)
		}
	}
	if p.Type != "" {
		if err := checkTyped(p, all); err != nil {
			return nil, err
		}
		p.Active = true
		return p, nil
	}
	_, hasClients := all["client_ids"]
	switch facebook := p.AppID != "" || p.AppSecret != ""; {
	case p.Issuer != "" || hasClients:
		if facebook {
			return nil, fault.New(fault.IllegalArgument, "app_id and app_secret cannot be combined with issuer or client_ids")
		}
		if err := checkIssuer(p); err != nil {
			return nil, err
		}
	case facebook:
		if name != facebookName {
			return nil, fault.New(fault.IllegalArgument, "app_id and app_secret are allowed only for provider facebook (got %.100q)", name)
		}
		if p.AppID == "" || p.AppSecret == "" {
			return nil, fault.New(fault.IllegalArgument, "app_id and app_secret must be set together")
		}
	case slices.Contains(usergridProviders(), name):
		return p, nil
	default:
		return nil, fault.New(fault.IllegalArgument, "provider %s requires the OpenID Connect settings issuer and client_ids, or a type", name)
	}
	p.Active = true
	known := []string{"app_id", "app_secret"}
	if p.Issuer != "" {
		known = []string{"issuer", "client_ids", "client_secret", "button", "scope", authMethodKey}
	}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if err := fault.CheckKnown("provider setting", key, known...); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// checkIssuer validates the OpenID Connect settings. The issuer's IP address is checked later, on
// each connection.
func checkIssuer(p *Provider) error {
	if !isIssuerURL(p.Issuer) {
		return fault.New(fault.IllegalArgument, "issuer must be an https URL without user information, query or fragment")
	}
	invalid := func(id string) bool { return id == "" || len(id) > maxClientIDBytes }
	if len(p.ClientIDs) == 0 || len(p.ClientIDs) > maxClients {
		return fault.New(fault.IllegalArgument, "client_ids must contain 1 to %d OAuth client IDs (got %d)", maxClients, len(p.ClientIDs))
	}
	if slices.ContainsFunc(p.ClientIDs, invalid) {
		return fault.New(fault.IllegalArgument, "each ID in client_ids must be 1 to %d bytes long", maxClientIDBytes)
	}
	switch {
	case len(p.Button) > maxButtonBytes:
		return fault.New(fault.IllegalArgument, "button label must be at most %d bytes long (got %d)", maxButtonBytes, len(p.Button))
	case p.Scope != "" && !slices.Contains(strings.Fields(p.Scope), "openid"):
		return fault.New(fault.IllegalArgument, "scope must include openid (got %.100q)", p.Scope)
	case !slices.Contains([]string{"", idp.SecretBasic, idp.SecretPost}, p.AuthMethod):
		return fault.New(fault.IllegalArgument, "%s must be %s or %s (got %.100q)", authMethodKey, idp.SecretBasic, idp.SecretPost, p.AuthMethod)
	}
	return nil
}

// isIssuerURL reports whether text is an https URL without user information, query or fragment.
func isIssuerURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	hasOtherParts := u.User != nil || u.RawQuery != "" || u.Fragment != ""
	return u.Scheme == "https" && u.Hostname() != "" && !hasOtherParts
}

// CheckProvider returns an IllegalArgument error if the server is not allowed to connect to the
// address of the provider's issuer, and a NotImplemented error if some nodes could not read the
// provider's settings.
func (s Settings) CheckProvider(ctx context.Context, p *Provider) error {
	if p.AuthMethod != "" && !protocol.TokenAuthMethod.In(s.protocol()) {
		return fault.New(fault.NotImplemented, "%s needs protocol %d; retry after all nodes are upgraded", authMethodKey, protocol.TokenAuthMethod)
	}
	if p.Issuer == "" || s.client == nil {
		return nil
	}
	return s.client.Acceptable(ctx, p)
}

// stringList decodes a JSON string, a number (for numeric IDs) or an array of these. It returns nil
// for any other value.
func stringList(raw json.RawMessage) []string {
	var list []json.RawMessage
	if json.Unmarshal(raw, &list) != nil {
		list = []json.RawMessage{raw}
	}
	all := make([]string, 0, len(list))
	for _, element := range list {
		var text string
		var number json.Number
		switch {
		case json.Unmarshal(element, &text) == nil && text != "":
		case json.Unmarshal(element, &number) == nil && number != "":
			text = number.String()
		default:
			return nil
		}
		all = append(all, text)
	}
	return all
}

// ProviderSettings returns the settings of an application's identity providers, including secrets,
// keyed by provider name. It also returns the settings in their stored, encrypted form, for use in
// a compare-and-swap.
func ProviderSettings(ctx context.Context, s *accounts.Accounts, app entity.ID) (directory.Fields, []byte, error) {
	const kind = entity.CredentialProvider
	var stored entity.Credential
	err := cluster.Read(ctx, s.Cluster, entity.Management, func(v *storage.View) (err error) {
		stored, _, err = tables.Credentials.In(entity.Management).Of(app).Get(v, kind)
		return err
	})
	all := directory.Fields{}
	if err != nil {
		return all, nil, err
	}
	if len(stored.Value) == 0 {
		return all, nil, nil
	}
	text, err := s.Directory.Open(app, kind, stored.Value)
	if err != nil {
		return nil, nil, err
	}
	if err := json.Unmarshal(text, &all); err != nil {
		return nil, nil, fault.Wrap(err, fault.Corrupt, "decode identity provider settings of application %s", app)
	}
	return all, stored.Value, nil
}

// maxConflictAttempts is the number of times that ChangeProviders attempts an update that conflicts
// with concurrent updates.
const maxConflictAttempts = 10

// ChangeProviders applies edit to the settings of an application's identity providers and stores
// the result, retrying on conflicts. The settings contain third-party secrets, so they are
// encrypted with the cluster key.
func ChangeProviders(ctx context.Context, s *accounts.Accounts, app entity.ID, propose func(command.Op) error, edit func(all directory.Fields) error) error {
	const kind = entity.CredentialProvider
	for attempt := 1; ; attempt++ {
		all, stored, err := ProviderSettings(ctx, s, app)
		if err != nil {
			return err
		}
		before := len(all)
		if err := edit(all); err != nil {
			return err
		}
		if len(all) > max(before, MaxProviders) {
			return fault.New(fault.IllegalArgument, "too many identity providers: %d (maximum %d)", len(all), MaxProviders)
		}
		sealed, err := s.Directory.Seal(app, kind, all.JSON())
		if err != nil {
			return err
		}
		err = propose(command.SetCredential{
			Collection: command.Applications().Collection, Owner: app,
			Credential: command.Credential{Kind: kind, Value: sealed}, Expect: append([]byte{}, stored...),
		})
		if !fault.Is(err, fault.Conflict) || attempt == maxConflictAttempts {
			return err
		}
	}
}

// findService returns the identity provider that handles /auth/{name}, or nil if there is none. The
// application's own provider takes precedence over the server-wide one.
func (h *handlers) findService(c *accounts.Call, name string) (*Service, error) {
	p, err := findProvider(c, name)
	if err != nil {
		return nil, err
	}
	if p != nil && p.Active {
		return h.applicationService(p), nil
	}
	return h.serverService(name), nil
}

// findProvider returns the application's identity provider with the given name, or nil if there is
// none.
func findProvider(c *accounts.Call, name string) (*Provider, error) {
	settings, _, err := ProviderSettings(c.Req.Context(), c.Accounts, c.Req.App.ID)
	if err != nil {
		return nil, err
	}
	if settings[name] == nil {
		return nil, nil
	}
	return ReadProvider(name, settings[name])
}

func (h *handlers) serverService(name string) *Service {
	if i := slices.IndexFunc(h.services, func(s Service) bool { return s.Name == name }); i >= 0 {
		return &h.services[i]
	}
	return nil
}

// applicationService returns the Service for an application's identity provider. Identities are
// scoped by issuer, so the same subject ID from two issuers identifies two different users, even if
// the provider name is the same.
func (h *handlers) applicationService(p *Provider) *Service {
	svc := Service{Name: facebookName, Parameter: "fb_access_token", Prefix: "fb_"}
	if p.Issuer != "" {
		sum := sha256.Sum256([]byte(p.Issuer))
		svc = Service{Name: "oidc", Parameter: "id_token", Prefix: "oidc_" + hex.EncodeToString(sum[:6]) + "_", Issuer: p.Issuer}
		if p.Type == providerGitHub {
			svc.Name = providerGitHub
			svc.Parameter = "github_access_token"
			svc.Prefix = "github_" + hex.EncodeToString(sum[:6]) + "_"
		}
	}
	if h.client != nil {
		svc.Check = func(ctx context.Context, token string) (ExternalIdentity, error) {
			return h.client.Check(ctx, p, token)
		}
	}
	if h.client != nil && p.Type == providerApple {
		svc.Redeem = func(ctx context.Context, token, code string) (ExternalIdentity, error) {
			return h.client.Redeem(ctx, p, token, code)
		}
	}
	return &svc
}

// ProviderName validates the name of a provider, which appears in URL paths, and returns it in
// lowercase. It returns an IllegalArgument error if the name is invalid.
func ProviderName(name string) (string, error) {
	name = strings.ToLower(name)
	for _, c := range []byte(name) {
		isAlphanumeric := (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9')
		if !isAlphanumeric && c != '_' && c != '-' {
			name = ""
			break
		}
	}
	if name == "" || len(name) > 32 {
		return "", fault.New(fault.IllegalArgument, "provider_key must be 1 to 32 letters, digits, underscores or hyphens")
	}
	return name, nil
}

// returnAddress returns the callback URL to which an identity provider redirects the browser after
// sign-in. Each provider has a separate URL to prevent mix-up attacks, in which one provider's
// response is passed off as another's.
func returnAddress(base, organization, application, provider string) string {
	return base + "/" + url.PathEscape(organization) + "/" + url.PathEscape(application) + "/authorize/" + provider
}

// callbackURL returns the [returnAddress] of a provider in the request's application.
func callbackURL(c *accounts.Call, provider string) string {
	return returnAddress(c.Req.BaseURL(), c.Req.App.OrganizationName, c.Req.App.Name, provider)
}
