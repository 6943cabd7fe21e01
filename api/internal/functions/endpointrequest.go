package functions

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxBasicLookups = 4       // Basic credentials per request; any further ones are withheld
	maxFormSecret   = 1 << 10 // bytes of a form field that are searched for a credential
)

var (
	// hiddenHeaders lists the request headers that no endpoint sees. The last two no longer describe
	// the body.
	hiddenHeaders = []string{"proxy-authorization", "x-portal-key", "content-encoding", "transfer-encoding"}

	basicCredentials = regexp.MustCompile(`(?i)\bbasic\s+([^\s,]+)`)
	serverCookie     = regexp.MustCompile(`^\s*(__Host-)?trellis-`) // of the portal or the hosted pages
)

// requestFilter removes the credentials that an application's code must not see from a request. It
// never verifies a secret, so its decisions cannot be used to guess one.
type requestFilter struct {
	req       *wire.Request
	directory *directory.Directory
	call      *endpointCall
	lookups   int
	err       error // first failed lookup
}

// describe returns the JSON form of the filtered request.
func (f *requestFilter) describe() ([]byte, error) {
	req := f.req
	body, err := req.RawBody()
	if err != nil {
		return nil, err
	}
	if strings.Contains(strings.ToLower(req.Header("Content-Type")), "form-urlencoded") {
		body = []byte(deleteItems(string(body), "&", func(field string) bool {
			name, value, _ := strings.Cut(field[:min(len(field), maxFormSecret)], "=")
			return (name == "access_token" || name == "client_secret") && f.withholds("form field "+name, value)
		}))
	}
	headers := [][2]string{}
	for _, h := range req.Headers() {
		name := strings.ToLower(h[0])
		if value, ok := f.header(name, h[1]); ok {
			headers = append(headers, [2]string{h[0], value})
		} else if name == "authorization" {
			f.call.authorizationWithheld = true
		}
	}
	if f.withholds("path", req.Path()) {
		return nil, invalid("the path of an endpoint must not contain the credentials of an administrator or of another application")
	}
	target := req.BaseURL() + "/" + strings.TrimLeft(req.Path(), "/")
	if query := deleteItems(req.RawQuery(), "&", func(pair string) bool { return f.withholds("query parameter", pair) }); query != "" {
		target += "?" + query
	}
	text, err := json.Marshal(map[string]any{"method": req.Verb(), "url": target, "headers": headers, "body": body})
	return text, cmp.Or(f.err, err)
}

// header returns the value that the endpoint sees of a header whose name is in lowercase.
func (f *requestFilter) header(name, value string) (_ string, visible bool) {
	switch {
	case slices.Contains(hiddenHeaders, name), strings.HasPrefix(name, "x-trellis-"), !f.call.onSite && (name == "cookie" || name == "referer"):
		return "", false
	case f.call.mayBeForged && (name == "cookie" || name == "authorization" && basicCredentials.MatchString(value)):
		f.call.warn("withheld the header %s, because a page of another origin sent the request", name)
		return "", false
	case name == "cookie":
		value = strings.TrimSpace(deleteItems(value, ";", func(cookie string) bool { return serverCookie.MatchString(cookie) || f.withholds("cookie", cookie) }))
		return value, value != ""
	}
	return value, !f.withholds("header "+name, value)
}

// withholds reports whether a part of the request, which may be percent-encoded, has a credential
// that the endpoint must not see. If so, it adds a warning to the function log.
func (f *requestFilter) withholds(part, text string) bool {
	if decoded := wire.DecodeParam(text); !f.hasCredential(text) && (decoded == text || !f.hasCredential(decoded)) {
		return false
	}
	f.call.warn("withheld a %.64s that has an administrator's username or credentials, or a token of another application", part)
	return true
}

func (f *requestFilter) hasCredential(text string) bool {
	app := f.req.App.Number
	if auth.HasForeignCredential(text, app) || strings.Contains(strings.ToLower(text), "portal_key=") {
		return true
	}
	for _, match := range basicCredentials.FindAllStringSubmatch(text, -1) {
		pair := match[1]
		if !strings.Contains(pair, ":") { // Otherwise, the client has not encoded its credentials.
			raw, _ := base64.RawStdEncoding.DecodeString(strings.Trim(pair, `="`)) // Check the valid prefix.
			pair = string(raw)
		}
		if name, _, ok := strings.Cut(pair, ":"); auth.HasForeignCredential(pair, app) || ok && f.mayBeAdmin(strings.TrimSpace(name)) {
			return true
		}
	}
	return false
}

// mayBeAdmin reports whether a Basic username may identify an administrator or a client.
func (f *requestFilter) mayBeAdmin(name string) bool {
	f.lookups++
	if _, _, isClient := auth.ParseClientID(name); isClient || f.lookups > maxBasicLookups {
		return true
	}
	admin, err := f.directory.FindAccount(f.req.Context(), entity.Management, strings.ToValidUTF8(name, "\uFFFD"))
	f.err = cmp.Or(f.err, err)
	return admin != nil
}

// deleteItems removes the matching items from a separated list, and leaves the rest unchanged.
func deleteItems(list, separator string, matches func(string) bool) string {
	var b strings.Builder
	for item := range strings.SplitSeq(list, separator) {
		if !matches(item) {
			b.WriteString(separator)
			b.WriteString(item)
		}
	}
	return strings.TrimPrefix(b.String(), separator)
}
