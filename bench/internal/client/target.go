package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// Target identifies an application on a server and holds a token for accessing it.
type Target struct {
	Addr  string // server address, as host:port
	Org   string
	App   string
	Token string
}

// Path returns the URL path of the application, followed by the given segments. Each segment is
// escaped.
func (t Target) Path(segments ...string) string {
	var b strings.Builder
	b.WriteString("/" + url.PathEscape(t.Org) + "/" + url.PathEscape(t.App))
	for _, s := range segments {
		b.WriteString("/" + url.PathEscape(s))
	}
	return b.String()
}

// Request returns the raw bytes of a request for path. Each additional header has the form "Name:
// value".
func (t Target) Request(method, path string, body []byte, headers ...string) []byte {
	return AppendRequest(nil, method, path, t.Addr, t.Token, body, headers...)
}

// At returns a copy of t that uses the node at addr.
func (t Target) At(addr string) Target {
	t.Addr = addr
	return t
}

// StatusError reports an unexpected non-2xx response.
type StatusError struct {
	Method, Path string
	Status       int
	Code         string // "error" field of the response body
	Description  string // "error_description" field of the response body
}

func (e *StatusError) Error() string {
	return fmt.Sprintf("%s %s: status %d %s: %s", e.Method, e.Path, e.Status, e.Code, e.Description)
}

// StatusOf returns the HTTP status of the [StatusError] in err's chain, or 0 if there is none.
func StatusOf(err error) int {
	var s *StatusError
	if errors.As(err, &s) {
		return s.Status
	}
	return 0
}

// CodeOf returns the error code of the [StatusError] in err's chain, or "" if there is none.
func CodeOf(err error) string {
	var s *StatusError
	if errors.As(err, &s) {
		return s.Code
	}
	return ""
}

// Page holds the fields of a response envelope that the harness uses. Entities are left undecoded.
type Page struct {
	Entities []json.RawMessage `json:"entities"`
	Cursor   string            `json:"cursor"`
	Error    string            `json:"error"` // error code of a rejected request
	Errors   []struct {
		Index int    `json:"index"`
		Error string `json:"error"`
	} `json:"errors"`
}

// Call sends a request over c and decodes a 2xx response into out, unless out is nil. For any other
// status, it returns a [*StatusError]. The request body may be nil, a []byte that is sent
// unchanged, or a value to encode as JSON.
func (t Target) Call(c *Conn, method, path string, in, out any) error {
	return t.CallWith(c, method, path, in, out)
}

// CallWith is like [Target.Call], but sends additional headers of the form "Name: value".
func (t Target) CallWith(c *Conn, method, path string, in, out any, headers ...string) error {
	var body []byte
	switch v := in.(type) {
	case nil:
	case []byte:
		body = v
	default:
		var err error
		if body, err = json.Marshal(in); err != nil {
			return fmt.Errorf("%s %s: marshal body: %w", method, path, err)
		}
	}
	status, resp, err := c.Do(t.Request(method, path, body, headers...))
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, path, err)
	}
	if status/100 != 2 {
		e := &StatusError{Method: method, Path: path, Status: status}
		var envelope struct {
			Error       string `json:"error"`
			Description string `json:"error_description"`
		}
		if json.Unmarshal(resp, &envelope) == nil {
			e.Code = envelope.Error
			e.Description = envelope.Description
		} else {
			e.Description = fmt.Sprintf("%.120q", resp)
		}
		return e
	}
	if out == nil {
		return nil
	}
	if err := json.Unmarshal(resp, out); err != nil {
		return fmt.Errorf("%s %s: decode response: %w", method, path, err)
	}
	return nil
}

// Walk paginates through a collection, requesting limit entities per page, and calls visit for each
// entity in order. It returns an error if a page has more entities than requested or if the cursor
// does not advance.
func (t Target) Walk(c *Conn, collection string, limit int, visit func(json.RawMessage) error) error {
	return walk(t.Path(collection), limit, visit, func(path string, page *Page) error { return t.Call(c, http.MethodGet, path, nil, page) })
}

func walk(collection string, limit int, visit func(json.RawMessage) error, get func(path string, page *Page) error) error {
	base := collection + "?limit=" + strconv.Itoa(limit)
	cursor := ""
	for {
		path := base
		if cursor != "" {
			path += "&cursor=" + url.QueryEscape(cursor)
		}
		var page Page
		if err := get(path, &page); err != nil {
			return err
		}
		if len(page.Entities) > limit {
			return fmt.Errorf("GET %s: page has %d entities, which exceeds the limit of %d", path, len(page.Entities), limit)
		}
		for _, e := range page.Entities {
			if err := visit(e); err != nil {
				return err
			}
		}
		if page.Cursor == "" {
			return nil
		}
		if page.Cursor == cursor {
			return fmt.Errorf("GET %s: cursor did not advance", path)
		}
		cursor = page.Cursor
	}
}

// Counts returns the entity count that the server reports for each collection.
func (t Target) Counts(c *Conn) (map[string]int, error) {
	var root struct {
		Entities []struct {
			Metadata struct {
				Collections map[string]struct {
					Count int `json:"count"`
				} `json:"collections"`
			} `json:"metadata"`
		} `json:"entities"`
	}
	if err := t.Call(c, http.MethodGet, t.Path(), nil, &root); err != nil {
		return nil, err
	}
	if len(root.Entities) != 1 {
		return nil, fmt.Errorf("GET %s: got %d entities, want exactly one application", t.Path(), len(root.Entities))
	}
	counts := make(map[string]int)
	for name, collection := range root.Entities[0].Metadata.Collections {
		counts[name] = collection.Count
	}
	return counts, nil
}

type tokenResponse struct {
	Token string `json:"access_token"`
}

// SignIn replaces the target's token with one for the superuser.
func (t *Target) SignIn(c *Conn, name, password string) error {
	var grant tokenResponse
	in := map[string]string{"grant_type": "password", "username": name, "password": password}
	if err := t.Call(c, http.MethodPost, "/management/token", in, &grant); err != nil {
		return fmt.Errorf("sign in as superuser: %w", err)
	}
	t.Token = grant.Token
	return nil
}

// Setup holds the parameters for [Prepare].
type Setup struct {
	Addr      string
	Org, App  string
	Superuser string
	Password  string
}

// Prepare signs in as the superuser and creates the organization and the application if they do not
// exist. It returns a target with a token for the application's client credentials.
func Prepare(s Setup) (Target, error) {
	c := NewConn(s.Addr, Timeout)
	defer c.Close() //nolint:errcheck // there are no pending writes
	t := Target{Addr: s.Addr, Org: s.Org, App: s.App}

	if err := t.SignIn(c, s.Superuser, s.Password); err != nil {
		return t, err
	}

	owner := s.Org + "-owner"
	org := map[string]string{"organization": s.Org, "username": owner, "name": owner,
		"email": owner + "@example.com", "password": "owner-" + s.Password}
	if err := t.Call(c, http.MethodPost, "/management/orgs", org, nil); err != nil && CodeOf(err) != "duplicate_unique_property_exists" {
		return t, fmt.Errorf("create organization: %w", err)
	}
	apps := "/management/orgs/" + url.PathEscape(s.Org) + "/apps"
	if err := t.Call(c, http.MethodPost, apps, map[string]string{"name": s.App}, nil); err != nil && StatusOf(err) != http.StatusConflict {
		return t, fmt.Errorf("create application: %w", err)
	}
	var keys struct {
		Credentials struct {
			ID     string `json:"client_id"`
			Secret string `json:"client_secret"`
		} `json:"credentials"`
	}
	if err := t.Call(c, http.MethodGet, t.Path("credentials"), nil, &keys); err != nil {
		return t, fmt.Errorf("read application credentials: %w", err)
	}
	in := map[string]string{"grant_type": "client_credentials", "client_id": keys.Credentials.ID, "client_secret": keys.Credentials.Secret}
	var grant tokenResponse
	if err := t.Call(c, http.MethodPost, t.Path("token"), in, &grant); err != nil {
		return t, fmt.Errorf("sign in with client credentials: %w", err)
	}
	if grant.Token == "" {
		return t, errors.New("sign in with client credentials: response has no access_token")
	}
	t.Token = grant.Token
	return t, nil
}
