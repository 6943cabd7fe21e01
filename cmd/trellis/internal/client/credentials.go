package client

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/casefold"
)

const (
	apiKeyPrefix = "trellis_"
	// renewalAge is the age at which a command exchanges a stored token for a new one.
	renewalAge = 24 * time.Hour
)

// Credential is a stored access token or API key. It is sent only to its URL.
type Credential struct {
	URL    string    `json:"url"`
	Token  string    `json:"token"`
	Issued time.Time `json:"issued,omitzero"`
	PID    int       `json:"pid,omitempty"` // process ID of "trellis dev", if it wrote the credential
}

func (c *Credential) isAPIKey() bool { return strings.HasPrefix(c.Token, apiKeyPrefix) }

// serverID returns the same string for equivalent URLs of a server. It includes the path, because
// other paths of the same origin can belong to other services.
func serverID(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return text
	}
	host := strings.TrimSuffix(casefold.Host(u.Host), map[string]string{"http": ":80", "https": ":443"}[u.Scheme])
	if strings.EqualFold(u.Hostname(), "localhost") {
		host = strings.Replace(host, "localhost", "127.0.0.1", 1)
	}
	return u.Scheme + "://" + host + strings.TrimSuffix(u.EscapedPath(), "/")
}

// loginFile returns the path of the file that stores the credential for a server. Each server has
// its own file, so that concurrent commands cannot lose each other's changes.
func loginFile(serverURL string) (string, error) {
	dir := os.Getenv("XDG_CONFIG_HOME")
	if !filepath.IsAbs(dir) {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", err
		}
		dir = filepath.Join(home, ".config")
	}
	return filepath.Join(dir, "trellis", fmt.Sprintf("login-%.16x.json", sha256.Sum256([]byte(serverID(serverURL))))), nil
}

// keyFile is like [loginFile] for an API key. In a project, each environment's application has its
// own file, because a key may be valid for only one application.
func (o *Client) keyFile() (string, error) {
	path, err := loginFile(o.URL)
	if err != nil {
		return path, err
	}
	if o.Project == nil {
		return path, nil
	}
	e, err := o.Project.Environment(o.Env)
	return fmt.Sprintf("%s-%.8x.json", strings.TrimSuffix(path, ".json"), sha256.Sum256([]byte(e.Org+"/"+e.App))), err
}

// readCredential reads a credential file. It returns nil if the file does not exist.
func readCredential(path string) (*Credential, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var c Credential
	if json.Unmarshal(text, &c) != nil || c.Token == "" {
		return nil, fmt.Errorf(`%s is corrupt; run "trellis login" to replace it`, path)
	}
	return &c, nil
}

// Write replaces the file at path atomically. Only the user can access the file and its directory.
func (c *Credential) Write(path string) error {
	dir := filepath.Dir(path)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o700)); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".credential-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) //nolint:errcheck // The file no longer exists after the rename.
	if err := errors.Join(json.NewEncoder(f).Encode(c), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// storedToken returns the token of the project's development server or of "trellis login", or "" if
// neither has one for the client's URL.
func (o *Client) storedToken(ctx context.Context) (string, error) {
	if dev := o.Project.DevServer(); dev != nil && serverID(dev.URL) == serverID(o.URL) {
		return dev.Token, nil
	}
	path, err := loginFile(o.URL)
	if err != nil {
		return "", nil // A user without a home directory cannot have signed in.
	}
	if keyPath, err := o.keyFile(); err == nil {
		if _, err := os.Stat(keyPath); err == nil {
			path = keyPath
		}
	}
	c, err := readCredential(path)
	if c == nil {
		return "", err
	}
	if !c.isAPIKey() && time.Since(c.Issued) > renewalAge {
		// Renewal does not revoke the old token, so a later command can retry after any failure.
		if token, err := o.withToken(c.Token).requestToken(ctx, url.Values{}); err == nil {
			c.Token, c.Issued = token, time.Now()
			_ = c.Write(path)
		}
	}
	return c.Token, nil
}

// withToken returns a client for the same server that sends only the given token, or no credentials
// if it is empty.
func (o *Client) withToken(token string) *Client {
	return &Client{URL: o.URL, UserToken: token, anonymous: token == ""}
}

// postForm sends a form and decodes the whole response body into response.
func (o *Client) postForm(ctx context.Context, path string, form url.Values, response any) error {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	client := *o
	client.ContentType = "application/x-www-form-urlencoded"
	resp, err := client.Send(ctx, http.MethodPost, path, strings.NewReader(form.Encode()))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<20)).Decode(response); err != nil {
		return fmt.Errorf("decode response from %s: %w", o.URL, err)
	}
	return nil
}

// requestToken obtains an access token from the token endpoint for administrators.
func (o *Client) requestToken(ctx context.Context, form url.Values) (string, error) {
	var response struct {
		Token string `json:"access_token"`
	}
	err := o.postForm(ctx, "/management/token", form, &response)
	if err != nil {
		return response.Token, err
	}
	if response.Token == "" {
		return "", fmt.Errorf("%s returned no access token", o.URL)
	}
	return response.Token, nil
}

// SignIn obtains an access token with a password and the other parameters in form.
func (o *Client) SignIn(ctx context.Context, username, password string, form url.Values) (string, error) {
	form.Set("grant_type", "password")
	form.Set("username", username)
	form.Set("password", password)
	return o.withToken("").requestToken(ctx, form)
}

// loginCommand returns the quoted command that signs in to the client's server.
func (o *Client) loginCommand() string {
	switch {
	case o.Env != "" && o.Env != LocalEnvironment:
		return `"trellis login --env ` + o.Env + `"`
	case o.URL != "http://"+serve.Defaults.Addr:
		return `"trellis login --url ` + o.URL + `"`
	}
	return `"trellis login"`
}

// rejectRedirect keeps credentials on their server. By default, Go would send the Authorization
// header to other ports and to subdomains, and a body with a password to any host.
func rejectRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
