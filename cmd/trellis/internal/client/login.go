package client

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
)

// Commands returns the commands that manage stored credentials, and the health check.
func Commands() []*cobra.Command {
	return []*cobra.Command{newLogin(), newLogout(), newToken(), newHealth()}
}

// newAccountCommand completes cmd with the flags that select a server, and with run.
func newAccountCommand(cmd *cobra.Command, run func(c *Client) error) *cobra.Command {
	c := &Client{AllowTokenAuth: true}
	c.AddFlags(cmd)
	cmd.Args = func(_ *cobra.Command, args []string) error {
		if len(args) > 0 { // Do not print them, because they may be credentials.
			return errors.New("unexpected argument; select the server with --env or --url")
		}
		return nil
	}
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := run(c); err != nil {
			return errors.New(EscapeLines(err.Error()))
		}
		return nil
	}
	return cmd
}

func newLogin() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "login",
		Short: "Sign in to a server, and store the credential for other commands",
		Long: `Sign in to a server as an administrator. The command prompts for the username,
the password and, if the account has a second factor, a one-time code. Without
a terminal, it reads them as lines from standard input.

The session is stored in $XDG_CONFIG_HOME/trellis or ~/.config/trellis, and is
sent only to this server. It expires after 30 days without use.`,
	}
	username := cmd.Flags().String("username", "", "username or email address of the administrator")
	apiKey := cmd.Flags().Bool("api-key", false, "prompt for an API key instead, for example if your account has no password")
	allowHTTP := cmd.Flags().Bool("allow-http", false, "allow a URL on another machine without TLS, which exposes the credential to the network")
	cmd.MarkFlagsMutuallyExclusive("username", "api-key")
	return newAccountCommand(cmd, func(c *Client) error {
		if !strings.HasPrefix(serverID(c.URL), "https:") && !IsLoopbackURL(c.URL) && !*allowHTTP {
			return fmt.Errorf("%s does not use TLS; use an https:// URL, or pass --allow-http if you trust the network", c.URL)
		}
		path, err := loginFile(c.URL)
		if err != nil {
			return err
		}
		keyPath, err := c.keyFile()
		if err != nil {
			return err
		}
		ctx := cmd.Context()
		stderr := cmd.ErrOrStderr()
		fmt.Fprintln(stderr, "Signing in to", c.URL)
		in := &prompter{input: cmd.InOrStdin(), lines: bufio.NewScanner(cmd.InOrStdin()), out: stderr}
		login := Credential{URL: c.URL, Issued: time.Now()}
		if cmd.Flags().Changed("superuser") {
			*username = cmp.Or(*username, c.name)
		}
		if *apiKey {
			path = keyPath
			login.Token, err = c.promptForKey(ctx, in)
		} else {
			login.Token, err = c.promptForSession(ctx, in, *username)
		}
		if err != nil {
			return err
		}
		previous, _ := readCredential(path) // A corrupt file is replaced.
		if err := login.Write(path); err != nil {
			return fmt.Errorf("store credential: %w", err)
		}
		if path != keyPath { // A stored key would take precedence over the session.
			if err := os.RemoveAll(keyPath); err != nil {
				return err
			}
		}
		if previous != nil && !previous.isAPIKey() {
			if err := c.revokeSession(ctx, previous.Token); err != nil {
				fmt.Fprintln(stderr, "warning: failed to revoke the previous session:", EscapeLines(err.Error()))
			}
		}
		if name := c.credentialVariable(); name != "" {
			fmt.Fprintf(stderr, "warning: %s takes precedence over this sign-in until you unset it\n", name)
		}
		fmt.Fprintln(cmd.OutOrStdout(), "Signed in to", c.URL)
		return nil
	})
}

// credentialVariable returns the name of the environment variable that supplies the client's
// credentials, or "" if there is none.
func (o *Client) credentialVariable() string {
	for _, key := range []string{"token", "client-id", "superuser-password"} {
		if os.Getenv(serve.VariableOf(key)) != "" && !o.untrustedURL {
			return serve.VariableOf(key)
		}
	}
	return ""
}

// promptForSession signs in with the user's input, and returns the token of a renewable session.
func (o *Client) promptForSession(ctx context.Context, in *prompter, username string) (token string, err error) {
	if username == "" {
		if username, err = in.read(ctx, "Username or email address", false); err != nil {
			return "", err
		}
	}
	password, err := in.read(ctx, "Password", true)
	if err != nil {
		return "", err
	}
	form := url.Values{"renewable": {"true"}}
	token, err = o.SignIn(ctx, username, password, form)
	if rejected, ok := errors.AsType[*RequestError](err); !ok || rejected.Code != "mfa_required" {
		return token, err
	}
	code := os.Getenv(serve.EnvPrefix + "MFA_CODE")
	if code == "" || o.untrustedURL {
		if code, err = in.read(ctx, "One-time code or recovery code", true); err != nil {
			return "", err
		}
	}
	form.Set("mfa_code", code)
	return o.SignIn(ctx, username, password, form)
}

// promptForKey reads an API key, and verifies that the server accepts it.
func (o *Client) promptForKey(ctx context.Context, in *prompter) (string, error) {
	key, err := in.read(ctx, "API key", true)
	if err != nil {
		return "", err
	}
	key = strings.TrimSpace(key)
	if !strings.HasPrefix(key, apiKeyPrefix) {
		return "", errors.New("API key must start with " + apiKeyPrefix)
	}
	// No key may use this route, but an invalid key fails earlier, with another error code.
	err = o.withToken(key).Do(ctx, http.MethodGet, "/management/orgs", nil)
	if rejected, ok := errors.AsType[*RequestError](err); ok && rejected.Code == "forbidden_service_operation" {
		err = nil
	}
	return key, err
}

// revokeSession revokes all tokens of a session. It succeeds if the session has already ended.
func (o *Client) revokeSession(ctx context.Context, token string) error {
	err := o.withToken(token).postForm(ctx, "/management/users/me/revoketoken", url.Values{"token": {token}}, &struct{}{})
	if rejected, ok := errors.AsType[*RequestError](err); ok && rejected.Status == http.StatusUnauthorized && rejected.Code != "" {
		return nil
	}
	return err
}

func newLogout() *cobra.Command {
	cmd := &cobra.Command{Use: "logout", Short: "Revoke and delete the stored credential for a server"}
	return newAccountCommand(cmd, func(c *Client) error {
		sessionPath, err := loginFile(c.URL)
		if err != nil {
			return err
		}
		keyPath, err := c.keyFile()
		if err != nil {
			return err
		}
		result := "Not signed in to"
		for _, path := range []string{keyPath, sessionPath} {
			login, err := readCredential(path)
			if err != nil {
				return err
			}
			switch {
			case login == nil:
				continue
			case login.isAPIKey():
				fmt.Fprintln(cmd.ErrOrStderr(), "warning: the API key remains valid until an administrator revokes it, for example in the portal")
			default:
				if err := c.revokeSession(cmd.Context(), login.Token); err != nil {
					return fmt.Errorf("revoke session: %w\nYou are still signed in. To discard the session without revoking it, delete %s", err, path)
				}
			}
			if err := os.Remove(path); err != nil {
				return err
			}
			result = "Signed out of"
		}
		fmt.Fprintln(cmd.OutOrStdout(), result, c.URL)
		return nil
	})
}

func newToken() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Print an access token for other tools, such as curl",
		Long: `Print an access token that is valid for one day. If the credential is an API key
or comes from TRELLIS_TOKEN, print it unchanged.

  curl -H "Authorization: Bearer $(trellis token)" http://localhost:8080/acme/demo/notes

` + CredentialsHelp,
	}
	return newAccountCommand(cmd, func(c *Client) error {
		req := (&http.Request{Header: http.Header{}}).WithContext(cmd.Context())
		err := c.authorize(req)
		if err != nil {
			return err
		}
		token := strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")
		source := c.credentialVariable()
		if !strings.HasPrefix(token, apiKeyPrefix) && source != serve.VariableOf("token") {
			form := url.Values{"ttl": {fmt.Sprint((24 * time.Hour).Milliseconds())}}
			if source == serve.VariableOf("client-id") {
				form.Set("grant_type", "client_credentials")
			}
			token, err = c.requestToken(cmd.Context(), form)
			if err != nil {
				return err
			}
		}
		_, err = fmt.Fprintln(cmd.OutOrStdout(), EscapeLine(token))
		return err
	})
}

// prompter reads values from a terminal, or from the lines of any other input.
type prompter struct {
	input io.Reader
	lines *bufio.Scanner // reads in
	out   io.Writer
}

// read returns a non-empty value. A terminal does not echo the value if secret is true.
func (p *prompter) read(ctx context.Context, label string, secret bool) (string, error) {
	readLine := func() string { p.lines.Scan(); return p.lines.Text() }
	if f, ok := p.input.(*os.File); ok {
		if state, err := term.GetState(int(f.Fd())); err == nil {
			fmt.Fprint(p.out, label, ": ")
			if secret {
				defer fmt.Fprintln(p.out)
				defer term.Restore(int(f.Fd()), state) //nolint:errcheck // This only restores the echo after Ctrl-C.
				readLine = func() string { text, _ := term.ReadPassword(int(f.Fd())); return string(text) }
			}
		}
	}
	// A read cannot be canceled. After an interrupt, the goroutine ends with the process.
	result := make(chan string, 1)
	go func() { result <- readLine() }()
	select {
	case <-ctx.Done():
		return "", context.Cause(ctx)
	case value := <-result:
		if value == "" {
			return "", fmt.Errorf("missing input for %q", label)
		}
		return value, nil
	}
}
