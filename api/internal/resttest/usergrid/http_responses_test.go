package usergrid_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// TestGoldenResponses sends the requests in testdata/responses and compares the complete responses
// with the recorded ones. It runs against a standalone server and against a cluster. Run it with
// -rewrite to record the standalone server's responses, and review the diff before committing.
//
// In a test file, each request consists of the caller, the request line, optional headers and the
// body. The caller is "owner", "guest" or a user name. A user's password is the user name followed
// by "-secret". A path without a leading slash is relative to an application created for that file.
// In responses, values that differ between runs are replaced by placeholders such as uuid-1, which
// later requests can use.
func TestGoldenResponses(t *testing.T) {
	t.Parallel()
	servers := map[string]*apitest.Server{"alone": apitest.Start(t)}
	if !testing.Short() {
		servers["cluster"] = resttest.NewClusterOrganization(t)
	}
	datadriven.Walk(t, "testdata/responses", func(t *testing.T, path string) {
		for _, name := range []string{"alone", "cluster"} {
			s := servers[name]
			if s == nil {
				continue
			}
			t.Run(name, func(t *testing.T) {
				c := newConversation(t, s, filepath.Base(path))
				datadriven.RunTest(t, path, c.run)
			})
		}
	})
}

// conversation holds the state for running one test file against a server.
type conversation struct {
	server                 *apitest.Server
	newClusterOrganization string
	owner                  string
	app                    string            // path of the application
	tokens                 map[string]string // access tokens by user name
	names                  map[string]string // maps each actual value to its placeholder
	values                 map[string]string // maps each placeholder to its actual value
}

// newConversation sets up an organization with the application "shop". The test files refer to the
// organization as "acme" and to its owner as "dana".
func newConversation(t *testing.T, s *apitest.Server, file string) *conversation {
	t.Helper()
	c := &conversation{
		server: s, newClusterOrganization: "acme-" + file, owner: "dana-" + file, app: "/acme-" + file + "/shop",
		tokens: map[string]string{"guest": ""}, names: map[string]string{}, values: map[string]string{},
	}
	do := func(target, token, body string) apitest.Response {
		a, err := s.Do("POST", target, token, body)
		if err != nil || a.Status != http.StatusOK {
			t.Fatalf("%s: %v %s", target, err, a.Body)
		}
		return a
	}
	do("/management/orgs", "", fmt.Sprintf(`{"organization":%q,"username":%q,"name":"Dana","email":"%[2]s@example.test","password":"dana-secret"}`, c.newClusterOrganization, c.owner))
	a := do("/management/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":"dana-secret"}`, c.owner))
	c.tokens["owner"], _ = a.Fields["access_token"].(string)
	do("/management/orgs/"+c.newClusterOrganization+"/apps", c.tokens["owner"], `{"name":"shop"}`)
	return c
}

// placeholderName matches the placeholders for values that differ between runs.
var placeholderName = regexp.MustCompile(`\b(uuid|cursor|token)-[0-9]+\b`)

// run sends the request in d and returns the response in the format of the test file.
func (c *conversation) run(t *testing.T, d *datadriven.TestData) string {
	t.Helper()
	input := placeholderName.ReplaceAllStringFunc(d.Input, func(name string) string {
		if c.values[name] == "" {
			d.Fatalf(t, "%s does not appear in an earlier response", name)
		}
		return c.values[name]
	})
	line, rest, _ := strings.Cut(input, "\n")
	method, target, _ := strings.Cut(line, " ")
	if strings.HasPrefix(target, "/") {
		target = strings.Replace(target, "/acme", "/"+c.newClusterOrganization, 1)
	} else {
		target = strings.TrimSuffix(c.app+"/"+target, "/")
	}
	header := http.Header{}
	for rest != "" && !strings.HasPrefix(rest, "{") && !strings.HasPrefix(rest, "[") {
		line, after, _ := strings.Cut(rest, "\n")
		name, value, ok := strings.Cut(line, ": ")
		if !ok {
			break
		}
		header.Set(name, value)
		rest = after
	}
	req, err := http.NewRequest(method, c.server.URL+target, strings.NewReader(rest))
	if err != nil {
		d.Fatalf(t, "%v", err)
	}
	req.Header = header
	if token := c.token(t, d); token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	a, err := c.server.Send(req)
	if err != nil {
		d.Fatalf(t, "%v", err)
	}
	return c.format(a)
}

// token returns the caller's access token, and signs the caller in on first use.
func (c *conversation) token(t *testing.T, d *datadriven.TestData) string {
	t.Helper()
	user := d.Cmd
	if token, known := c.tokens[user]; known {
		return token
	}
	a, err := c.server.Do("POST", c.app+"/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":"%[1]s-secret"}`, user))
	if err != nil || a.Status != http.StatusOK {
		d.Fatalf(t, "sign %s in: %v %s", user, err, a.Body)
	}
	c.tokens[user], _ = a.Fields["access_token"].(string)
	return c.tokens[user]
}

var (
	secrets    = regexp.MustCompile(`YXA6[\w-]+`)
	timestamps = regexp.MustCompile(`\b1[789][0-9]{11}\b`)
	etags      = regexp.MustCompile(`"etag":"[0-9a-z]+\.[0-9a-z]+"`) // matches entity ETags but not file ETags
	// cursors matches a "cursor" field in a response and captures its value.
	cursors = regexp.MustCompile(`"cursor":"([^"]+)"`)
)

// format renders a response, replacing values that differ between runs with placeholders. Each
// member of the body and each object in an array is on its own line.
func (c *conversation) format(a apitest.Response) string {
	var b strings.Builder
	fmt.Fprintln(&b, a.Status)
	for _, name := range []string{"Location", "Www-Authenticate", "Retry-After", "Allow", "Content-Disposition", "Content-Range"} {
		if value := a.Header.Get(name); value != "" {
			fmt.Fprintf(&b, "%s: %s\n", name, value)
		}
	}
	if kind := a.Header.Get("Content-Type"); kind != "application/json" && kind != "" {
		fmt.Fprintf(&b, "Content-Type: %s\n", kind)
	}
	var compact bytes.Buffer
	if json.Compact(&compact, []byte(a.Body)) != nil || a.Fields == nil {
		b.WriteString(a.Body)
	} else {
		for m := range jsontext.Members(compact.Bytes()) {
			fmt.Fprintf(&b, "%s: ", m.Key)
			switch text, _ := m.Text(); m.Name() {
			case "duration", "expires_in":
				m.Value = []byte("SOME")
			case "cursor":
				m.Value = []byte(c.name("cursor", text))
			case "access_token":
				m.Value = []byte(c.name("token", text))
			}
			objects := 0
			for e := range jsontext.Elements(m.Value) {
				if e[0] == '{' {
					fmt.Fprintf(&b, "\n  %s", e)
					objects++
				}
			}
			if objects == 0 {
				b.Write(m.Value)
			}
			b.WriteByte('\n')
		}
	}
	text := resttest.UUIDPattern.ReplaceAllStringFunc(b.String(), func(id string) string { return c.name("uuid", id) })
	text = secrets.ReplaceAllString(text, "KEY")
	text = etags.ReplaceAllString(text, `"etag":"ETAG"`)
	text = cursors.ReplaceAllStringFunc(text, func(s string) string {
		return `"cursor":"` + c.name("cursor", cursors.FindStringSubmatch(s)[1]) + `"`
	})
	for value, name := range c.names { // Also replace the values in the "params" field, which echoes the query string.
		text = strings.ReplaceAll(text, value, name)
	}
	text = strings.ReplaceAll(timestamps.ReplaceAllString(text, "TIME"), c.server.URL, "http://server")
	return strings.NewReplacer(c.newClusterOrganization, "acme", c.owner, "dana").Replace(text)
}

// name returns the placeholder for value, and assigns a new placeholder on first use.
func (c *conversation) name(kind, value string) string {
	name, known := c.names[value]
	if !known {
		for n := 1; name == "" || c.values[name] != ""; n++ {
			name = fmt.Sprintf("%s-%d", kind, n)
		}
		c.names[value], c.values[name] = name, value
	}
	return name
}
