package wns

import (
	"encoding/json"
	"net/url"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
)

// Provider implements provider.Provider for the Windows Push Notification Services. It is safe for
// concurrent use.
type Provider struct{ cfg provider.Config }

// New returns a Provider, or an error if cfg is invalid.
func New(cfg provider.Config) (*Provider, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	return &Provider{cfg: cfg}, nil
}

// Token parses a device's channel URL, which must be a JSON string.
func (p *Provider) Token(value json.RawMessage) (provider.Token, bool) {
	return provider.TextToken(value)
}

// ValidToken always returns nil. A channel URL is validated only when a message is sent to it.
func (p *Provider) ValidToken(json.RawMessage) error { return nil }

// Check validates a Windows notifier and fills in its defaults. A notifier has one of two kinds of
// credentials: the pair (sid, apiKey) or the triple (tenantId, clientId, clientSecret). If the
// client submits only one kind, any stored credentials of the other kind are removed.
func (p *Provider) Check(in *provider.Input, n *provider.Notifier) error {
	if err := checkLogging(n); err != nil {
		return err
	}
	var text = map[string]string{}
	for _, property := range []string{"sid", "tenantId", "clientId"} {
		sent, err := in.Text(property, 512)
		if err != nil {
			return err
		}
		text[property] = sent
		if sent == "" {
			text[property] = n.Text(property)
		}
	}
	for _, property := range []string{"apiKey", "clientSecret"} {
		var err error
		if text[property], err = in.Secret(property); err != nil {
			return err
		}
	}
	sentSID := in.Has("sid") || in.Has("apiKey")
	sentEntra := in.Has("tenantId") || in.Has("clientId") || in.Has("clientSecret")
	switch {
	case sentSID && !sentEntra:
		text["tenantId"] = ""
		text["clientId"] = ""
		text["clientSecret"] = ""
	case sentEntra && !sentSID:
		text["sid"], text["apiKey"] = "", ""
	}
	if err := validateCredentials(text); err != nil {
		return err
	}
	clear(n.Secrets)
	for property, value := range text {
		if provider.IsSecret(property) {
			n.SetSecret(property, value)
		} else {
			n.SetText(property, value)
		}
	}
	return nil
}

func checkLogging(n *provider.Notifier) error {
	switch string(n.Properties["logging"]) {
	case "", "null", `"true"`, "true":
		n.Set("logging", true)
	case "false", `"false"`:
		n.Set("logging", false)
	default:
		return fault.New(fault.IllegalArgument, "logging must be true or false")
	}
	return nil
}

// validateCredentials checks that the notifier has a complete set of credentials: either the pair
// (sid, apiKey) or the triple (tenantId, clientId, clientSecret).
func validateCredentials(text map[string]string) error {
	entra := text["tenantId"] != "" && text["clientId"] != "" && text["clientSecret"] != ""
	if entra {
		if strings.ContainsFunc(text["tenantId"], invalidTenantRune) || strings.Trim(text["tenantId"], ".") == "" {
			return fault.New(fault.IllegalArgument, "tenantId must be a tenant ID or domain name")
		}
		return nil
	}
	for _, property := range []string{"sid", "apiKey"} {
		if text[property] == "" {
			return fault.New(fault.IllegalArgument, "windows notifier is missing %s (or tenantId, clientId and clientSecret)", property)
		}
	}
	return nil
}

// invalidTenantRune reports whether r is not allowed in a tenant's ID or domain name.
func invalidTenantRune(r rune) bool {
	return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '.'
}

// credentials holds the endpoint URL and form values for requesting an access token.
type credentials struct {
	endpoint string
	form     url.Values
	secret   string
}

func credentialsOf(cfg *provider.Config, n provider.Notifier) credentials {
	c := credentials{form: url.Values{"grant_type": {"client_credentials"}}}
	if secret := n.Secrets["clientSecret"]; secret != "" {
		c.endpoint = "https://login.microsoftonline.com/" + n.Text("tenantId") + "/oauth2/v2.0/token"
		c.secret = secret
		c.form.Set("client_id", n.Text("clientId"))
		c.form.Set("scope", "https://wns.windows.com/.default")
	} else {
		c.endpoint = "https://login.live.com/accesstoken.srf"
		c.secret = n.Secrets["apiKey"]
		c.form.Set("client_id", n.Text("sid"))
		c.form.Set("scope", "notify.windows.com")
	}
	c.form.Set("client_secret", c.secret)
	if cfg.WNSToken != "" {
		c.endpoint = cfg.WNSToken
	}
	return c
}
