package main

import (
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
	"github.com/trellisdb/trellis/storage/transfer"
)

// apiClient sends requests to a node's REST API. By default, it authenticates as the superuser.
type apiClient struct {
	url  string
	name string
	// password is the superuser's password from the local node's configuration or data directory.
	password string
	// allowTokenAuth permits authentication with TRELLIS_TOKEN, or with TRELLIS_CLIENT_ID and
	// TRELLIS_CLIENT_SECRET, instead of the superuser's password. If it is false, TRELLIS_TOKEN is
	// used only without a password, because it usually belongs to another administrator.
	allowTokenAuth bool
	// contentType is the media type of request bodies. If it is empty, bodies are sent as JSON
	// Lines.
	contentType string
	ifMatch     string // value of the If-Match header; empty means no header
	// idempotencyKey is the value of the Idempotency-Key header; empty means no header.
	idempotencyKey string
	// userToken is an access token that replaces all other credentials, if it is not empty.
	userToken string
	anonymous bool // whether requests have no credentials

	project *project // the project that contains the working directory, or nil
	env     string   // name of the selected environment
	// projectErr is the reason why project is nil, if a project file exists.
	projectErr error
	// untrustedURL is true for a URL that only the project specifies, if the URL is remote or the
	// project is shared. Credentials from environment variables are not sent to it, because the
	// project may come from an attacker.
	untrustedURL bool
	// serverFlags and appFlags repeat the user's selection of a target in suggested commands. Each
	// flag has a leading space. appFlags includes serverFlags.
	serverFlags, appFlags string
}

const requestTimeout = 30 * time.Second

// addFlags adds the flags for the node's URL and the superuser's name. The password is read from
// the environment, because other users can see command lines. It must not be a flag's default
// value, because --help prints defaults.
func (o *apiClient) addFlags(c *cobra.Command) {
	c.PersistentFlags().StringVar(&o.url, "url", "http://"+defaults.Addr, "URL of any node's REST API (env: TRELLIS_URL; otherwise from --env, or derived from TRELLIS_HTTP_ADDR)")
	c.PersistentFlags().StringVar(&o.env, "env", localEnvironment, "environment in the project's trellis.yaml that supplies the URL, organization and application (env: TRELLIS_ENV)")
	c.PersistentFlags().StringVar(&o.name, "superuser", defaults.Accounts.SuperuserName, "name of the superuser (env: TRELLIS_SUPERUSER_NAME); the password is read from TRELLIS_SUPERUSER_PASSWORD, and a one-time code from TRELLIS_MFA_CODE")
	c.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		// Call checkInput here, because Cobra runs this hook instead of the root command's
		// PersistentPreRunE hook, which normally calls it.
		if err := checkInput(cmd, args); err != nil {
			return err
		}
		return o.configure(cmd.Flags())
	}
}

// configure fills in unset flags from the environment and validates them. If no URL is given, it
// derives one from the local node's settings, so that commands work inside the node's container.
func (o *apiClient) configure(addFlags *pflag.FlagSet) error {
	node, err := nodeSettings("http-addr", "tls-cert", "data-dir", "superuser-name", "superuser-password")
	if err != nil {
		return err
	}
	token, id := os.Getenv(envPrefix+"TOKEN"), os.Getenv(envPrefix+"CLIENT_ID")
	switch {
	case o.allowTokenAuth && token == "" && (id == "") != (os.Getenv(envPrefix+"CLIENT_SECRET") == ""):
		return errors.New("TRELLIS_CLIENT_ID and TRELLIS_CLIENT_SECRET must be set together")
	case !addFlags.Changed("superuser"):
		o.name = cmp.Or(node["superuser-name"], o.name)
	case o.allowTokenAuth && cmp.Or(token, id) != "":
		return errors.New("--superuser cannot be used while TRELLIS_TOKEN or TRELLIS_CLIENT_ID is set")
	}
	o.password = node["superuser-password"]
	o.serverFlags, o.appFlags = formatFlags(addFlags, "env", "url"), formatFlags(addFlags, "env", "url", "org", "app")
	target, err := o.selectEnvironment(addFlags)
	if err != nil {
		return err
	}
	if dev := o.project.devServer(); dev != nil && o.env == localEnvironment {
		target.URL = dev.URL
	}
	switch url := os.Getenv(envPrefix + "URL"); {
	case addFlags.Changed("url"):
	case o.env == localEnvironment && url != "":
		o.url = url
	case target.URL != "":
		o.url = target.URL
		o.untrustedURL = (!isLoopbackURL(o.url) || o.project.isShared()) && serverID(o.url) != serverID(url)
	default:
		if o.url, err = localURL(cmp.Or(node["http-addr"], defaults.Addr), node["tls-cert"] != ""); err != nil {
			return err
		}
		if o.password == "" && node["data-dir"] != "" {
			// Ignore a read error; the authorize method reports the missing password later.
			text, _ := os.ReadFile(filepath.Join(node["data-dir"], server.PasswordFile))
			o.password = strings.TrimSpace(string(text))
		}
	}
	if err := server.CheckHTTPURL(o.url); err != nil {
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

// isLocalProject reports whether the client addresses a project's server on this machine.
func (o *apiClient) isLocalProject() bool {
	return o.project != nil && o.env == localEnvironment && isLoopbackURL(o.url)
}

// targetHint names the application in path if the project has selected it, and is otherwise empty.
func (o *apiClient) targetHint(path string) string {
	if o.project == nil {
		return ""
	}
	target, err := o.project.environment(o.env)
	if name := target.Org + "/" + target.App; err == nil && strings.Contains(strings.Replace(path, "/apps/", "/", 1), "/"+name+"/") {
		return fmt.Sprintf("; the target is %s of the environment %q, and --env selects another", name, o.env)
	}
	return ""
}

// environmentAnnotation marks the --org and --app flags that default to the selected environment.
const environmentAnnotation = "default-from-environment"

// selectEnvironment finds the project, and sets the missing --org and --app flags from the selected
// environment, which it returns. Outside of a project, it returns the zero value.
func (o *apiClient) selectEnvironment(flags *pflag.FlagSet) (target environment, err error) {
	if !flags.Changed("env") {
		o.env = cmp.Or(os.Getenv(envPrefix+"ENV"), localEnvironment)
	}
	app := flags.Lookup("app")
	hasApp := app != nil && app.Annotations[environmentAnnotation] != nil
	hasURL := flags.Changed("url") || os.Getenv(envPrefix+"URL") != ""
	switch o.project, err = findProject(); {
	case o.project == nil && o.env != localEnvironment:
		return target, fmt.Errorf("select environment %q: %w", o.env, cmp.Or(err, errNoProject))
	case o.project == nil && (!hasApp || flags.Changed("org")) && (hasURL || errors.Is(err, os.ErrPermission)):
		o.projectErr = err // The file may be unrelated, so only a command that needs it fails.
		return target, nil
	case o.project == nil:
		return target, err
	}
	if target, err = o.project.environment(o.env); err != nil || !hasApp {
		return target, err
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
func (o *apiClient) authorize(req *http.Request) error {
	token, id, password := os.Getenv(envPrefix+"TOKEN"), os.Getenv(envPrefix+"CLIENT_ID"), o.password
	switch {
	case o.anonymous:
	case o.userToken != "":
		req.Header.Set("Authorization", "Bearer "+o.userToken)
	case o.untrustedURL:
		return o.authorizeWithStoredToken(req)
	case token != "" && (o.allowTokenAuth || password == ""):
		req.Header.Set("Authorization", "Bearer "+token)
	case o.allowTokenAuth && id != "":
		req.SetBasicAuth(id, os.Getenv(envPrefix+"CLIENT_SECRET"))
	case password != "" && os.Getenv(envPrefix+"MFA_CODE") != "":
		// Keep the token for later requests, because a code can be used only once.
		var err error
		if o.userToken, err = o.signIn(req.Context(), o.name, password, url.Values{"mfa_code": {os.Getenv(envPrefix + "MFA_CODE")}, "ttl": {"3600000"}}); err != nil {
			return fmt.Errorf("sign in with TRELLIS_MFA_CODE: %w", err)
		}
		req.Header.Set("Authorization", "Bearer "+o.userToken)
	case password != "":
		req.SetBasicAuth(o.name, password)
	default:
		return o.authorizeWithStoredToken(req)
	}
	return nil
}

func (o *apiClient) authorizeWithStoredToken(req *http.Request) error {
	switch token, err := o.storedToken(req.Context()); {
	case err != nil:
		return err
	case token != "":
		req.Header.Set("Authorization", "Bearer "+token)
		return nil
	case o.untrustedURL:
		return fmt.Errorf("missing credentials for %s: if you trust this server, run %s, or set both TRELLIS_TOKEN and TRELLIS_URL=%[1]s", o.url, o.loginCommand())
	case !o.allowTokenAuth:
		return fmt.Errorf("missing credentials: set TRELLIS_SUPERUSER_PASSWORD (a generated password is stored in DATA-DIR/superuser-password), set TRELLIS_TOKEN to an access token of the superuser, or run %s", o.loginCommand())
	case o.isLocalProject():
		return fmt.Errorf(`missing credentials: start "trellis dev", or run %s to use another server`, o.loginCommand())
	}
	return fmt.Errorf("missing credentials: run %s, or set TRELLIS_TOKEN, or TRELLIS_CLIENT_ID and TRELLIS_CLIENT_SECRET, or TRELLIS_SUPERUSER_PASSWORD", o.loginCommand())
}

// requestError describes an error response from a node, or a request that could not be built.
type requestError struct {
	status      int // HTTP status code, or 0 if the request was not sent
	message     string
	description string // the error_description field of the response, if any
	run         string // ID of the function run that failed, if any
	code        string // the error field of the response, if any
}

// Error implements the error interface.
func (r *requestError) Error() string { return r.message }

// send sends a request and returns the response. The caller must close the response body. If the
// status is not 200 OK, send returns a *requestError.
func (o *apiClient) send(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(o.url, "/")+path, body)
	if err == nil {
		err = o.authorize(req)
	}
	if err != nil {
		return nil, &requestError{message: err.Error()}
	}
	if body != nil {
		req.Header.Set("Content-Type", cmp.Or(o.contentType, transfer.MediaType))
	}
	if o.ifMatch != "" {
		req.Header.Set("If-Match", o.ifMatch)
	}
	if o.idempotencyKey != "" {
		req.Header.Set("Idempotency-Key", o.idempotencyKey)
	}
	client := *http.DefaultClient
	client.CheckRedirect = rejectRedirect
	resp, err := client.Do(req)
	if errors.Is(err, syscall.ECONNREFUSED) && o.isLocalProject() {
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
	if err != nil || resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusAccepted {
		return resp, err
	}
	defer resp.Body.Close()
	if to := resp.Header.Get("Location"); to != "" && resp.StatusCode/100 == 3 {
		return nil, &requestError{status: resp.StatusCode, message: fmt.Sprintf("%s redirects to %.200q; credentials are not sent after a redirect, so use the final URL of the server", o.url, to)}
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	var respBody struct {
		Error       string `json:"error"`
		Description string `json:"error_description"`
		Reason      string `json:"reason"` // the code of a function's Rejection
		Run         string `json:"run"`    // the ID of a function's failed run
	}
	if err != nil || json.Unmarshal(text, &respBody) != nil {
		return nil, &requestError{status: resp.StatusCode, message: fmt.Sprintf("%s returned status %s: %.200q", o.url, resp.Status, text)}
	}
	if resp.StatusCode == http.StatusUnauthorized && strings.HasPrefix(path, "/management/") && strings.HasPrefix(req.Header.Get("Authorization"), "Bearer trellis_") {
		respBody.Description += " (this command requires an API key that is valid and has full access)"
	} else if resp.StatusCode == http.StatusUnauthorized && !o.anonymous && cmp.Or(o.userToken, o.credentialVariable()) == "" && strings.HasPrefix(req.Header.Get("Authorization"), "Bearer ") {
		respBody.Description += " (to sign in again, run " + o.loginCommand() + ")"
	}
	if resp.StatusCode == http.StatusUnauthorized {
		respBody.Description += o.targetHint(path)
	}
	code := respBody.Error
	if respBody.Reason != "" {
		respBody.Error += " (" + respBody.Reason + ")"
	}
	if respBody.Run != "" {
		respBody.Error += " (run " + respBody.Run + ")"
	}
	return nil, &requestError{resp.StatusCode, fmt.Sprintf("%s returned status %s: %s: %s", o.url, resp.Status, respBody.Error, respBody.Description), respBody.Description, respBody.Run, code}
}

// do sends a request without a body and decodes the "data" field of the response into data.
func (o *apiClient) do(ctx context.Context, method, path string, data any) error {
	return o.doWithTimeout(ctx, requestTimeout, method, path, nil, data)
}

func (o *apiClient) doWithTimeout(ctx context.Context, timeout time.Duration, method, path string, body io.Reader, data any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := o.send(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var respBody any = &struct {
		Data any `json:"data"`
	}{data}
	switch data.(type) {
	case *entityPage, *rawEntityPage: // Entities are not inside the "data" field.
		respBody = data
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<20)).Decode(respBody); err != nil {
		return fmt.Errorf("decode response from %s: %w", o.url, err)
	}
	return nil
}
