package server

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages/challenge"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/buildinfo"
	"github.com/trellisdb/trellis/internal/reload"
	"github.com/trellisdb/trellis/internal/seal"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/storage/entity"
)

// ParseSettings returns the default configuration with the given settings, and validates it. The
// values are those of [setting.List.Apply]. An unknown or removed key is an error. ParseSettings
// reads no files; call [Config.Resolve] to obtain a configuration for [Start].
func ParseSettings(values map[string]any) (*Config, error) {
	return parseSettings(values, ProcessMemory())
}

func parseSettings(values map[string]any, budget MemoryBudget) (*Config, error) {
	defaults := DefaultConfig("")
	c := defaults
	c.explicit = map[string]bool{}
	settings := setting.Of(&c)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if settings.Lookup(key) == nil {
			return nil, fmt.Errorf("unknown setting %q", key)
		}
		// Deployment templates often leave values empty, and that must not disable the safe defaults
		// of an exposed server.
		c.explicit[key] = values[key] != nil && values[key] != ""
	}
	if err := settings.Apply(values); err != nil {
		return nil, err
	}
	c.Accounts.ExplicitMinLength = c.explicit["password-min-length"]
	c.Accounts.ExplicitPinSignIn = c.explicit["pin-sign-in"]
	// For these settings, an empty value selects the default.
	c.Accounts.SuperuserName = cmp.Or(c.Accounts.SuperuserName, defaults.Accounts.SuperuserName)
	c.HTTPS.Addr = cmp.Or(c.HTTPS.Addr, defaults.HTTPS.Addr)
	c.HTTPS.RedirectAddr = cmp.Or(c.HTTPS.RedirectAddr, defaults.HTTPS.RedirectAddr)
	c.HTTPS.Directory = cmp.Or(c.HTTPS.Directory, defaults.HTTPS.Directory)

	if err := c.applyDomains(); err != nil {
		return nil, err
	}
	c.applyExposedDefaults()
	c.applyMemoryDefaults(budget, &defaults)
	for _, check := range []func() error{settings.Check, c.checkNode, c.checkAPI, c.checkAccounts, c.checkStores} {
		if err := check(); err != nil {
			return nil, err
		}
	}
	return &c, nil
}

// checkNode validates the settings of the node. Like the following methods, it contains only the
// conditions that tags cannot express.
func (c *Config) checkNode() error {
	n := &c.Node
	switch {
	case n.Storage.Dir == "":
		return errors.New("--data-dir must not be empty")
	case (len(n.Join) > 0 || n.Expect > 1) && len(n.Secret) == 0:
		return errors.New("TRELLIS_CLUSTER_SECRET must be set for a multi-node cluster; use the same value on all nodes")
	case len(n.Secret) > 0 && len(n.Secret) < seal.MinKey:
		return fmt.Errorf("TRELLIS_CLUSTER_SECRET must have at least %d characters (got %d); generate one with: openssl rand -base64 32", seal.MinKey, len(n.Secret))
	case len(n.SecondarySecret) > 0 && len(n.Secret) == 0:
		return errors.New("TRELLIS_CLUSTER_SECRET_SECONDARY requires TRELLIS_CLUSTER_SECRET")
	case len(n.SecondarySecret) > 0 && len(n.SecondarySecret) < seal.MinKey:
		return fmt.Errorf("TRELLIS_CLUSTER_SECRET_SECONDARY must have at least %d characters (got %d)", seal.MinKey, len(n.SecondarySecret))
	case n.Name != "" && !entity.ValidNodeName(n.Name):
		return fmt.Errorf("--node-id must be 1 to %d letters, digits, dots, dashes or underscores (got %q)", entity.MaxNodeName, n.Name)
	case (n.CertFile == "") != (n.KeyFile == "") || (n.CertFile == "") != (n.CAFile == ""):
		return errors.New("--cluster-cert, --cluster-key and --cluster-ca must be set together")
	}
	if n.ClusterAdvertise != "" {
		if host, _, err := net.SplitHostPort(n.ClusterAdvertise); err != nil || IsWildcard(host) {
			return fmt.Errorf("--cluster-advertise must be a HOST:PORT that other nodes can reach (got %q)", n.ClusterAdvertise)
		}
	}
	return nil
}

func (c *Config) checkAPI() error {
	if (c.TLSCertFile == "") != (c.TLSKeyFile == "") {
		return errors.New("--tls-cert and --tls-key must be set together")
	}
	if _, _, err := net.SplitHostPort(c.Addr); err != nil {
		return fmt.Errorf("invalid --http-addr: %w", err)
	}
	if c.API.BaseURL != "" {
		if err := CheckHTTPURL(c.API.BaseURL); err != nil {
			return fmt.Errorf("invalid --base-url: %w", err)
		}
	}
	if c.Functions.BaseURL != "" {
		if err := CheckHTTPURL(c.Functions.BaseURL); err != nil {
			return fmt.Errorf("invalid --functions-base-url: %w", err)
		}
	}
	if c.MetricsAddr != "" {
		if _, _, err := net.SplitHostPort(c.MetricsAddr); err != nil {
			return fmt.Errorf("invalid --metrics-addr: %w", err)
		}
	}
	if c.Traces.URL != "" {
		if err := c.Traces.Check(); err != nil {
			return fmt.Errorf("invalid --traces-to: %w", err)
		}
	}
	for _, entry := range c.Directory.OpenApplications {
		if !directory.IsApplicationEntry(entry) {
			return fmt.Errorf("each entry of --open-applications must be ORG/APP, a UUID or * (got %q)", entry)
		}
	}
	return c.checkOrigins()
}

// checkOrigins validates --allowed-origins. Each entry must have exactly the form that browsers
// send in the Origin header.
func (c *Config) checkOrigins() error {
	for _, text := range c.API.Origins {
		if !isOrigin(text) {
			return fmt.Errorf("--allowed-origins entries must have the form https://HOST or https://HOST:PORT, in lowercase and without a path (got %q)", text)
		}
	}
	return nil
}

// isOrigin reports whether text consists of a scheme, a host and an optional port, in lowercase.
func isOrigin(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	return u.Host != "" && u.Scheme+"://"+u.Host == text && strings.ToLower(text) == text
}

func (c *Config) checkAccounts() error {
	sendsEmail := c.Email.Host != "" || c.Email.SpoolDir != ""
	switch {
	case c.SuperuserPassword != "" && strings.TrimSpace(c.SuperuserPassword) == "":
		return errors.New("TRELLIS_SUPERUSER_PASSWORD must not consist only of whitespace")
	case c.Email.Host != "" && c.Email.SpoolDir != "":
		return errors.New("smtp-host and mail-spool must not both be set")
	case sendsEmail && c.Email.From == "":
		return errors.New("mail-from must be set when smtp-host or mail-spool is set")
	case sendsEmail && c.API.BaseURL == "" && (c.Email.Host != "" || c.exposedBy() != ""):
		// Require a base URL, because links in emails would otherwise be built from the Host
		// header, which the client controls. A development server may spool emails without one.
		return errors.New("--base-url must be set when email is enabled")
	case (c.Recaptcha.PublicKey == "") != (c.Recaptcha.PrivateKey == ""):
		return errors.New("recaptcha-public-key and recaptcha-private-key must be set together")
	}
	if err := c.Identity.Check(); err != nil {
		return err
	}
	if c.TestAccount.Enabled {
		if err := c.TestAccount.Check(); err != nil {
			return fmt.Errorf("setup-test-account: invalid account: %w", err)
		}
	}
	return nil
}

func (c *Config) checkStores() error {
	switch {
	case c.Uploads.AllBytes < 2*c.Uploads.FileBytes:
		return fmt.Errorf("--uploads-mb (%d) must be at least twice --max-asset-mb (%d)", c.Uploads.AllBytes>>20, c.Uploads.FileBytes>>20)
	case c.Bucket.Store == "s3" && c.Bucket.Endpoint == "":
		return errors.New("--asset-store s3 requires --asset-s3-endpoint")
	}
	if _, err := c.Bucket.Open(); err != nil {
		return err
	}
	_, err := c.BackupStore.schedule()
	return err
}

// Resolve returns a copy of a configuration from [ParseSettings] that is ready for [Start]. It
// reads the files that the settings name and creates the clients of external services. It logs the
// derived defaults, and warns about settings that have no effect.
func (c *Config) Resolve(log *slog.Logger) (Config, error) {
	r := *c
	r.teeLog(log)
	log = r.Log
	c.logExposure(log)
	c.logIneffectiveSettings(log)
	c.logMemory(log)
	if c.Webhooks.AllowLocalhost {
		report := log.Warn
		if c.exposedBy() == "" { // The setting is meant for such a server.
			report = log.Info
		}
		report("webhooks of every organization can reach services on this machine; use --webhooks-allow-localhost only for development")
	}
	r.Traces.Log = log
	r.Node.Version = buildinfo.Version
	r.API.Version = buildinfo.Version
	r.Traces.Version = buildinfo.Version
	r.Traces.Node = cmp.Or(c.Node.Name, c.Addr)
	r.Node.ClusterAdvertise = c.clusterAdvertise()
	r.Uploads.Dir = filepath.Join(c.Node.Storage.Dir, uploadsName)
	r.Exposed = c.exposedBy() != ""
	r.Accounts.Exposed = r.Exposed
	r.Sites.Development = !r.Exposed
	r.API.LocalOnly = !r.Exposed
	r.Directory.Loopback = !r.Exposed
	for _, step := range []func() error{r.readKeys, r.resolveTLS, r.resolveHTTPS, r.resolveStores, r.resolvePush, r.resolveAccounts} {
		if err := step(); err != nil {
			return Config{}, err
		}
	}
	return r, nil
}

// readKeys loads the keys that encrypt stored secrets. The cluster secrets are always included, so
// that data encrypted with them remains readable if the operator later adds --secret-key-file.
func (c *Config) readKeys() error {
	c.Directory.Keys = nil
	if c.SecretKeyFile != "" {
		text, err := os.ReadFile(c.SecretKeyFile)
		if err != nil {
			return fmt.Errorf("read --secret-key-file: %w", err)
		}
		if c.Directory.Keys, err = seal.Parse(string(text)); err != nil {
			return fmt.Errorf("parse --secret-key-file %s: %w", c.SecretKeyFile, err)
		}
	}
	c.Directory.Keys = append(c.Directory.Keys, c.clusterSecrets()...)
	return nil
}

// resolveTLS loads the certificate of the REST API, if the operator has supplied one.
func (c *Config) resolveTLS() error {
	if c.TLSCertFile == "" {
		return nil
	}
	cert, err := reload.Read(c.Log.With("part", "serve"), func() (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(c.TLSCertFile, c.TLSKeyFile)
		return &pair, err
	}, c.TLSCertFile, c.TLSKeyFile)
	if err != nil {
		return fmt.Errorf("load API certificate: %w", err)
	}
	get := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return cert.Get(), nil }
	c.TLS = &tls.Config{GetCertificate: get, MinVersion: tls.VersionTLS12}
	return nil
}

// resolveStores creates the clients of the stores for backups and files.
func (c *Config) resolveStores() (err error) {
	if c.Backups, err = c.BackupStore.schedule(); err != nil {
		return err
	}
	c.Node.Archive = c.BackupStore.archive(c.Backups)
	bucket, err := c.Bucket.Open()
	if bucket != nil {
		c.Objects = assets.Bucket{Client: bucket}
		c.NewObjects = c.Bucket.Store == "s3"
	}
	return err
}

// resolvePush loads the root certificates for push services and webhook receivers.
func (c *Config) resolvePush() error {
	roots, err := readRoots("push-ca-file", c.PushCAFile)
	if err != nil {
		return err
	}
	c.PushServices.RootCAs, c.Webhooks.RootCAs = roots, roots
	return c.PushServices.Check()
}

// resolveAccounts creates the clients of the CAPTCHA service and the identity providers.
func (c *Config) resolveAccounts() (err error) {
	if c.Recaptcha.PublicKey != "" {
		c.Accounts.ChallengeJSONRequests = true
		if c.Challenge, err = challenge.NewService(c.Recaptcha); err != nil {
			return err
		}
	}
	return c.Identity.Resolve(c.Log)
}

// clusterAdvertise returns the cluster address to advertise, or "" to use the listener's address.
// If the node listens on a wildcard address, which other nodes cannot dial, it uses the host of the
// advertised gossip address instead.
func (c *Config) clusterAdvertise() string {
	if c.Node.ClusterAdvertise != "" {
		return c.Node.ClusterAdvertise
	}
	host, port, err := net.SplitHostPort(c.Node.ClusterAddr)
	if err != nil {
		return ""
	}
	if !IsWildcard(host) || port == "0" {
		return ""
	}
	// Ignore the parse error, because an invalid gossip address is reported when the node starts
	// gossip.
	host, _, _ = net.SplitHostPort(cmp.Or(c.Node.GossipAdvertise, c.Node.GossipAddr))
	return net.JoinHostPort(host, port)
}

// logIneffectiveSettings warns about each setting that the operator set but that has no effect
// because another setting that it requires is missing.
func (c *Config) logIneffectiveSettings(log *slog.Logger) {
	for _, s := range setting.Of(c) {
		var missing string
		if !s.Effective() {
			missing = s.Requires.Key
		} else if strings.HasPrefix(s.Key, "backup-s3-") && !strings.HasPrefix(c.BackupStore.To, "s3://") {
			missing = "backup-to with an s3:// URL"
		}
		if missing != "" && c.explicit[s.Key] {
			log.Warn("setting has no effect", "part", "serve", "setting", s.Key, "requires", missing)
		}
	}
}

// CheckHTTPURL checks that text is an absolute HTTP URL to which paths can be appended. The error
// message does not name the setting, so the caller must add the name.
func CheckHTTPURL(text string) error {
	u, err := url.Parse(text)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" || strings.ContainsAny(text, "?#") {
		return fmt.Errorf("URL must have the form http://HOST[:PORT][/PATH] or https://HOST[:PORT][/PATH] (got %q)", text)
	}
	return nil
}
