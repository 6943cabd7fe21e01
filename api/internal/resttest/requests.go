package resttest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/textproto"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// FormType is the media type of a URL-encoded form.
const FormType = "application/x-www-form-urlencoded"

// UUIDPattern matches a UUID.
var UUIDPattern = regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}`)

// Field returns the value at a path in a response as text.
func Field(a apitest.Response, path ...string) string {
	var v any = a.Fields
	for _, name := range path {
		object, _ := v.(map[string]any)
		v = object[name]
	}
	return fmt.Sprint(v)
}

// WantResponse sends a request and checks its status and error code, in either error format.
func WantResponse(r *apitest.Rest, method, path, body string, status int, code string) apitest.Response {
	r.Helper()
	a := r.Request(method, path, body)
	if a.Status != status || (code != "" && Field(a, "error") != code) {
		r.Fatalf("%s %.60s: got %d %s, want %d %s", method, path, a.Status, a.Body, status, code)
	}
	return a
}

// Succeeds sends a request and checks that its status is 200.
func Succeeds(r *apitest.Rest, method, path, body string) apitest.Response {
	r.Helper()
	return WantResponse(r, method, path, body, 200, "")
}

// Submatch returns the first group of the first match of pattern in text. It fails the test if
// there is no match.
func Submatch(t *testing.T, text, pattern string) string {
	t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if m == nil {
		t.Fatalf("no %s in %s", pattern, text)
	}
	return m[1]
}

// ETagOf returns the ETag in the metadata of the first entity of a response.
func ETagOf(a apitest.Response) string {
	meta, _ := a.Entity()["metadata"].(map[string]any)
	etag, _ := meta["etag"].(string)
	return etag
}

// SkipResponse reads and discards one HTTP/1.1 response. It returns an error unless the status is
// 200.
func SkipResponse(r *bufio.Reader) error {
	line, err := r.ReadSlice('\n')
	if err != nil {
		return err
	}
	if !strings.HasPrefix(string(line), "HTTP/1.1 200") {
		return fmt.Errorf("status %q", line)
	}
	size := 0
	for {
		line, err := r.ReadSlice('\n')
		if err != nil {
			return err
		}
		if len(line) <= 2 {
			break
		}
		if name, value, _ := strings.Cut(string(line), ":"); textproto.CanonicalMIMEHeaderKey(name) == "Content-Length" {
			if size, err = strconv.Atoi(strings.TrimSpace(value)); err != nil {
				return err
			}
		}
	}
	_, err = io.CopyN(io.Discard, r, int64(size))
	return err
}

// Manage sends a management request, checks that the response body contains the expected text, and
// returns the body.
func Manage(r *apitest.Rest, status int, method, path, token, body, want string) string {
	r.Helper()
	a, err := r.Do(method, "/management"+path, token, body)
	if err != nil || a.Status != status || !strings.Contains(a.Body, want) {
		r.Fatalf("%s %s: %v, %d %.500s", method, path, err, a.Status, a.Body)
	}
	return a.Body
}

// AdminRequest sends a request to an absolute path as the organization's owner, and returns the
// object "data" of the response. It fails the test unless the request succeeds.
func AdminRequest(r *apitest.Rest, method, path, body string) map[string]any {
	r.Helper()
	a, err := r.Do(method, path, r.Admin, body)
	if err != nil || a.Status != 200 {
		r.Fatalf("%s %s %s: %v, %d %s", method, path, body, err, a.Status, a.Body)
	}
	data, _ := a.Fields["data"].(map[string]any)
	return data
}

// SuperToken signs in as the superuser and returns the access token.
func SuperToken(r *apitest.Rest) string {
	r.Helper()
	a, err := r.Do("POST", "/management/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, apitest.SuperuserName, apitest.SuperuserPassword))
	token, _ := a.Fields["access_token"].(string)
	if err != nil || token == "" {
		r.Fatal(err, a.Body)
	}
	return token
}

// LargeBody returns a JSON object with one string property of the given size.
func LargeBody(size int) string { return `{"large":"` + strings.Repeat("-", size) + `"}` }

// UUIDOf sends a request with a formatted body, and returns the UUID of the entity in the response.
func UUIDOf(r *apitest.Rest, method, path, format string, args ...any) string {
	r.Helper()
	return apitest.UUIDOf(r.T, r.OK(method, path, fmt.Sprintf(format, args...)))
}

// RawData returns the member "data" of a response as JSON.
func RawData(t *testing.T, resp apitest.Response) string {
	t.Helper()
	var body struct{ Data json.RawMessage }
	if err := json.Unmarshal([]byte(resp.Body), &body); err != nil {
		t.Fatal(err)
	}
	return string(body.Data)
}

// RandomBytes returns n incompressible bytes.
func RandomBytes(seed uint64, n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(n)}).Read(data) // ChaCha8.Read never returns an error.
	return data
}
