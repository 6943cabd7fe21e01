// Package client contains the code that the commands of trellis share: the client of the REST API,
// its credentials and flags, the project file that selects a server, and helpers for input, output
// and progress. It also implements the commands that manage stored credentials, and the health
// check.
package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/storage/transfer"
)

// Client sends requests to a node's REST API. By default, it authenticates as the superuser.
type Client struct {
	URL  string // base URL of the node
	name string // name of the superuser
	// password is the superuser's password from the local node's configuration or data directory.
	password string
	// AllowTokenAuth permits authentication with TRELLIS_TOKEN, or with TRELLIS_CLIENT_ID and
	// TRELLIS_CLIENT_SECRET, instead of the superuser's password. If it is false, TRELLIS_TOKEN is
	// used only without a password, because it usually belongs to another administrator.
	AllowTokenAuth bool
	// ContentType is the media type of request bodies. If it is empty, bodies are sent as JSON
	// Lines.
	ContentType string
	IfMatch     string // value of the If-Match header; empty means no header
	// IdempotencyKey is the value of the Idempotency-Key header; empty means no header.
	IdempotencyKey string
	// UserToken is an access token that replaces all other credentials, if it is not empty.
	UserToken string
	anonymous bool // whether requests have no credentials

	Project *Project // the project that contains the working directory, or nil
	Env     string   // name of the selected environment
	// ProjectErr is the reason why Project is nil, if a project file exists.
	ProjectErr error
	// untrustedURL is true for a URL that only the project specifies, if the URL is remote or the
	// project is shared. Credentials from environment variables are not sent to it, because the
	// project may come from an attacker.
	untrustedURL bool
	// ServerFlags and AppFlags repeat the user's selection of a target in suggested commands. Each
	// flag has a leading space. AppFlags includes ServerFlags.
	ServerFlags, AppFlags string
	// OverridesEnv is true if --url, --org or --app replaces a value of the selected environment.
	OverridesEnv bool
}

// RequestTimeout is the timeout for a request that does not transfer much data.
const RequestTimeout = 30 * time.Second

// maxResponseBytes is the maximum size of a response body that the client decodes.
const maxResponseBytes = 64 << 20

// AddFlags adds the flags for the node's URL and the superuser's name. The password is read from
// the environment, because other users can see command lines. It must not be a flag's default
// value, because --help prints defaults.
func (o *Client) AddFlags(c *cobra.Command) {
	c.PersistentFlags().StringVar(&o.URL, "url", "http://"+serve.Defaults.Addr, "URL of any node's REST API (env: TRELLIS_URL; otherwise from --env, or derived from TRELLIS_HTTP_ADDR)")
	c.PersistentFlags().StringVar(&o.Env, "env", LocalEnvironment, "environment in the project's trellis.yaml that supplies the URL, organization and application (env: TRELLIS_ENV)")
	c.PersistentFlags().StringVar(&o.name, "superuser", serve.Defaults.Accounts.SuperuserName, "name of the superuser (env: TRELLIS_SUPERUSER_NAME); the password is read from TRELLIS_SUPERUSER_PASSWORD, and a one-time code from TRELLIS_MFA_CODE")
	c.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		// Call CheckInput here, because Cobra runs this hook instead of the root command's
		// PersistentPreRunE hook, which normally calls it.
		if err := CheckInput(cmd, args); err != nil {
			return err
		}
		return o.configure(cmd.Flags())
	}
}

// configure fills in unset flags from the environment and validates them. If no URL is given, it
// derives one from the local node's settings, so that commands work inside the node's container.
func (o *Client) configure(addFlags *pflag.FlagSet) error {
	node, err := serve.NodeSettings("http-addr", "tls-cert", "data-dir", "superuser-name", "superuser-password")
	if err != nil {
		return err
	}
	token := os.Getenv(serve.EnvPrefix + "TOKEN")
	id := os.Getenv(serve.EnvPrefix + "CLIENT_ID")
	switch {
	case o.AllowTokenAuth && token == "" && (id == "") != (os.Getenv(serve.EnvPrefix+"CLIENT_SECRET") == ""):
		return errors.New("TRELLIS_CLIENT_ID and TRELLIS_CLIENT_SECRET must be set together")
	case !addFlags.Changed("superuser"):
		o.name = cmp.Or(node["superuser-name"], o.name)
	case o.AllowTokenAuth && cmp.Or(token, id) != "":
		return errors.New("--superuser cannot be used while TRELLIS_TOKEN or TRELLIS_CLIENT_ID is set")
	}
	o.password = node["superuser-password"]
	o.ServerFlags, o.AppFlags = formatFlags(addFlags, "env", "url"), formatFlags(addFlags, "env", "url", "org", "app")
	o.OverridesEnv = formatFlags(addFlags, "url", "org", "app") != ""
	target, err := o.selectEnvironment(addFlags)
	if err != nil {
		return err
	}
	if dev := o.Project.DevServer(); dev != nil && o.Env == LocalEnvironment {
		target.URL = dev.URL
	}
	switch url := os.Getenv(serve.EnvPrefix + "URL"); {
	case addFlags.Changed("url"):
	case o.Env == LocalEnvironment && url != "":
		o.URL = url
	case target.URL != "":
		o.URL = target.URL
		o.untrustedURL = (!IsLoopbackURL(o.URL) || o.Project.isShared()) && serverID(o.URL) != serverID(url)
	default:
		if o.URL, err = localURL(cmp.Or(node["http-addr"], serve.Defaults.Addr), node["tls-cert"] != ""); err != nil {
			return err
		}
		if o.password == "" && node["data-dir"] != "" {
			// Ignore a read error; the authorize method reports the missing password later.
			text, _ := os.ReadFile(filepath.Join(node["data-dir"], server.PasswordFile))
			o.password = strings.TrimSpace(string(text))
		}
	}
	if err := server.CheckHTTPURL(o.URL); err != nil {
		return fmt.Errorf("invalid --url or TRELLIS_URL: %w", err)
	}
	return nil
}

// formatFlags returns those of the named flags that are set, each with a leading space.
func formatFlags(flags *pflag.FlagSet, names ...string) string {
	var text strings.Builder
	for _, name := range names {
		if flags.Changed(name) {
			fmt.Fprintf(&text, " --%s %s", name, flags.Lookup(name).Value)
		}
	}
	return text.String()
}

// IsLocalProject reports whether the client addresses a project's server on this machine.
func (o *Client) IsLocalProject() bool {
	return o.Project != nil && o.Env == LocalEnvironment && IsLoopbackURL(o.URL)
}

// targetHint names the application in path if the project has selected it, and is otherwise empty.
func (o *Client) targetHint(path string) string {
	if o.Project == nil {
		return ""
	}
	target, err := o.Project.Environment(o.Env)
	if err != nil {
		return ""
	}
	name := target.Org + "/" + target.App
	if strings.Contains(strings.Replace(path, "/apps/", "/", 1), "/"+name+"/") {
		return fmt.Sprintf("; the target is %s of the environment %q, and --env selects another", name, o.Env)
	}
	return ""
}

// environmentAnnotation marks the --org and --app flags that default to the selected environment.
const environmentAnnotation = "default-from-environment"

// selectEnvironment finds the project, and sets the missing --org and --app flags from the selected
// environment, which it returns. Outside of a project, it returns the zero value.
func (o *Client) selectEnvironment(flags *pflag.FlagSet) (target Environment, err error) {
	if !flags.Changed("env") {
		o.Env = cmp.Or(os.Getenv(serve.EnvPrefix+"ENV"), LocalEnvironment)
	}
	app := flags.Lookup("app")
	hasApp := app != nil && app.Annotations[environmentAnnotation] != nil
	hasURL := flags.Changed("url") || os.Getenv(serve.EnvPrefix+"URL") != ""
	o.Project, err = FindProject()
	switch {
	case o.Project == nil && o.Env != LocalEnvironment:
		return target, fmt.Errorf("select environment %q: %w", o.Env, cmp.Or(err, ErrNoProject))
	case o.Project == nil && (!hasApp || flags.Changed("org")) && (hasURL || errors.Is(err, os.ErrPermission)):
		o.ProjectErr = err // The file may be unrelated, so only a command that needs it fails.
		return target, nil
	case o.Project == nil:
		return target, err
	}
	target, err = o.Project.Environment(o.Env)
	if err != nil {
		return target, err
	}
	if !hasApp {
		return target, nil
	}
	// If --app is optional, --org without --app selects the whole organization.
	if !app.Changed && (!flags.Changed("org") || app.Annotations[cobra.BashCompOneRequiredFlag] != nil) {
		err = flags.Set("app", target.App)
	}
	if !flags.Changed("org") {
		err = errors.Join(err, flags.Set("org", target.Org))
	}
	return target, err
}

// localURL returns the URL of a node on this machine that listens on addr.
func localURL(addr string, useTLS bool) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return "", fmt.Errorf("invalid http-addr setting: %w", err)
	}
	if server.IsWildcard(host) {
		host = "127.0.0.1"
	}
	if useTLS {
		return "https://" + net.JoinHostPort(host, port), nil
	}
	return "http://" + net.JoinHostPort(host, port), nil
}

// authorize adds credentials to req. It returns an error if none are configured.
func (o *Client) authorize(req *http.Request) error {
	token := os.Getenv(serve.EnvPrefix + "TOKEN")
	id := os.Getenv(serve.EnvPrefix + "CLIENT_ID")
	password := o.password
	switch {
	case o.anonymous:
	case o.UserToken != "":
		req.Header.Set("Authorization", "Bearer "+o.UserToken)
	case o.untrustedURL:
		return o.authorizeWithStoredToken(req)
	case token != "" && (o.AllowTokenAuth || password == ""):
		req.Header.Set("Authorization", "Bearer "+token)
	case o.AllowTokenAuth && id != "":
		req.SetBasicAuth(id, os.Getenv(serve.EnvPrefix+"CLIENT_SECRET"))
	case password != "" && os.Getenv(serve.EnvPrefix+"MFA_CODE") != "":
		// Keep the token for later requests, because a code can be used only once.
		var err error
		if o.UserToken, err = o.SignIn(req.Context(), o.name, password, url.Values{"mfa_code": {os.Getenv(serve.EnvPrefix + "MFA_CODE")}, "ttl": {"3600000"}}); err != nil {
			return fmt.Errorf("sign in with TRELLIS_MFA_CODE: %w", err)
		}
		req.Header.Set("Authorization", "Bearer "+o.UserToken)
	case password != "":
		req.SetBasicAuth(o.name, password)
	default:
		return o.authorizeWithStoredToken(req)
	}
	return nil
}

func (o *Client) authorizeWithStoredToken(req *http.Request) error {
	token, err := o.storedToken(req.Context())
	if err != nil {
		return err
	}
	switch {
	case token != "":
		req.Header.Set("Authorization", "Bearer "+token)
		return nil
	case o.untrustedURL:
		return fmt.Errorf("missing credentials for %s: if you trust this server, run %s, or set both TRELLIS_TOKEN and TRELLIS_URL=%[1]s", o.URL, o.loginCommand())
	case !o.AllowTokenAuth:
		return fmt.Errorf("missing credentials: set TRELLIS_SUPERUSER_PASSWORD (a generated password is stored in DATA-DIR/superuser-password), set TRELLIS_TOKEN to an access token of the superuser, or run %s", o.loginCommand())
	case o.IsLocalProject():
		return fmt.Errorf(`missing credentials: start "trellis dev", or run %s to use another server`, o.loginCommand())
	}
	return fmt.Errorf("missing credentials: run %s, or set TRELLIS_TOKEN, or TRELLIS_CLIENT_ID and TRELLIS_CLIENT_SECRET, or TRELLIS_SUPERUSER_PASSWORD", o.loginCommand())
}

// RequestError describes an error response from a node, or a request that could not be built.
type RequestError struct {
	Status      int // HTTP status code, or 0 if the request was not sent
	Message     string
	Description string // the error_description field of the response, if any
	Run         string // ID of the function run that failed, if any
	Code        string // the error field of the response, if any
	Property    string // the property field of the response, if any
	// Data is the data field of the response, if any. It describes a failed deployment.
	Data json.RawMessage
}

// Error implements the error interface.
func (r *RequestError) Error() string { return r.Message }

// Send sends a request and returns the response. The caller must close the response body. If the
// status is not 200 OK, Send returns a *RequestError.
func (o *Client) Send(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(o.URL, "/")+path, body)
	if err == nil {
		err = o.authorize(req)
	}
	if err != nil {
		return nil, &RequestError{Message: err.Error()}
	}
	if body != nil {
		req.Header.Set("Content-Type", cmp.Or(o.ContentType, transfer.MediaType))
	}
	if o.IfMatch != "" {
		req.Header.Set("If-Match", o.IfMatch)
	}
	if o.IdempotencyKey != "" {
		req.Header.Set("Idempotency-Key", o.IdempotencyKey)
	}
	client := *http.DefaultClient
	client.CheckRedirect = rejectRedirect
	resp, err := client.Do(req)
	if errors.Is(err, syscall.ECONNREFUSED) && o.IsLocalProject() {
		return nil, fmt.Errorf(`%w; start "trellis dev", or select another server with --env or --url`, err)
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil, fmt.Errorf("%w; check that the node is running, or set --url or TRELLIS_URL", err)
	}
	if unknown := (x509.UnknownAuthorityError{}); errors.As(err, &unknown) {
		return nil, fmt.Errorf("%w; to trust a private CA, set SSL_CERT_FILE to the path of its certificate", err)
	}
	if errors.Is(err, io.EOF) && req.URL.Scheme == "http" {
		return nil, fmt.Errorf("%w; if the node uses TLS, the URL must start with https://", err)
	}
	if err != nil {
		return resp, err
	}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusAccepted {
		return resp, nil
	}
	defer resp.Body.Close()
	if to := resp.Header.Get("Location"); to != "" && resp.StatusCode/100 == 3 {
		return nil, &RequestError{Status: resp.StatusCode, Message: fmt.Sprintf("%s redirects to %.200q; credentials are not sent after a redirect, so use the final URL of the server", o.URL, to)}
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	var respBody struct {
		Error       string `json:"error"`
		Description string `json:"error_description"`
		Reason      string `json:"reason"` // the code of a function's Rejection
		Run         string `json:"run"`    // the ID of a function's failed run
		Property    string `json:"property"`

		Data json.RawMessage `json:"data"`
	}
	if err != nil || json.Unmarshal(text, &respBody) != nil {
		return nil, &RequestError{Status: resp.StatusCode, Message: fmt.Sprintf("%s returned status %s: %.200q", o.URL, resp.Status, text)}
	}
	if resp.StatusCode == http.StatusUnauthorized {
		respBody.Description += o.credentialHint(path, req.Header.Get("Authorization"))
		respBody.Description += o.targetHint(path)
	}
	code := respBody.Error
	if respBody.Reason != "" {
		respBody.Error += " (" + respBody.Reason + ")"
	}
	if respBody.Run != "" {
		respBody.Error += " (run " + respBody.Run + ")"
	}
	return nil, &RequestError{
		Status: resp.StatusCode, Message: fmt.Sprintf("%s returned status %s: %s: %s", o.URL, resp.Status, respBody.Error, respBody.Description),
		Description: respBody.Description, Run: respBody.Run, Code: code, Property: respBody.Property, Data: respBody.Data,
	}
}

// credentialHint returns advice to append to the description of a 401 response, or "" if there is
// none. The arguments are the path and the Authorization header of the request.
func (o *Client) credentialHint(path, authorization string) string {
	if strings.HasPrefix(path, "/management/") && strings.HasPrefix(authorization, "Bearer trellis_") {
		return " (this command requires an API key that is valid and has full access)"
	}
	usesStoredLogin := !o.anonymous && cmp.Or(o.UserToken, o.credentialVariable()) == ""
	if usesStoredLogin && strings.HasPrefix(authorization, "Bearer ") {
		return " (to sign in again, run " + o.loginCommand() + ")"
	}
	return ""
}

// WholeBody wraps the data argument of [Client.Do] or [Client.DoWithTimeout], so that Value
// receives the whole response body. Entities, for example, are not inside the "data" field.
type WholeBody struct{ Value any }

// Do sends a request without a body and decodes the "data" field of the response into data.
func (o *Client) Do(ctx context.Context, method, path string, data any) error {
	return o.DoWithTimeout(ctx, RequestTimeout, method, path, nil, data)
}

// DoWithTimeout is like [Client.Do], with a timeout and a request body, which may be nil.
func (o *Client) DoWithTimeout(ctx context.Context, timeout time.Duration, method, path string, body io.Reader, data any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := o.Send(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var respBody any = &struct {
		Data any `json:"data"`
	}{data}
	if whole, ok := data.(WholeBody); ok {
		respBody = whole.Value
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(respBody); err != nil {
		return fmt.Errorf("decode response from %s: %w", o.URL, err)
	}
	return nil
}

// Exchange sends request as JSON, unless it is nil, and decodes the whole response body into
// response, unless that is nil.
func (o *Client) Exchange(ctx context.Context, timeout time.Duration, method, path string, request, response any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var body io.Reader
	if request != nil {
		var text bytes.Buffer
		encoder := json.NewEncoder(&text)
		encoder.SetEscapeHTML(false) // Escapes would count toward the server's size limits.
		if err := encoder.Encode(request); err != nil {
			return err
		}
		body = &text
	}
	resp, err := o.Send(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if response == nil {
		response = &struct{}{}
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(response); err != nil {
		return fmt.Errorf("decode response from %s: %w", o.URL, err)
	}
	return nil
}
