package functions

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxBasicLookups = 4       // Basic credentials per request; any further ones are withheld
	maxFormFields   = 16      // form fields that are searched for a credential
	maxFormSecret   = 1 << 10 // bytes of a form field that are searched for a credential
)

var (
	// hiddenHeaders lists the request headers that no endpoint sees. The last two no longer describe
	// the body.
	hiddenHeaders = []string{"proxy-authorization", "x-portal-key", "content-encoding", "transfer-encoding"}

	basicCredentials = regexp.MustCompile(`(?i)\b(?:basic:?[\s\pZ\x85]+)+([^\s,]+)`)
	serverCookie     = regexp.MustCompile(`^\s*(__Host-)?trellis-`) // of the portal or the hosted pages
)

// requestFilter removes the credentials that an application's code must not see from a request. It
// never verifies a password or a key, so its decisions cannot be used to guess one.
type requestFilter struct {
	req     *wire.Request
	service *Service
	call    *endpointCall
	lookups int
	err     error // first error
}

// describe returns the JSON form of the filtered request.
func (f *requestFilter) describe() ([]byte, error) {
	req := f.req
	body, err := req.RawBody()
	if err != nil {
		return nil, err
	}
	if strings.Contains(strings.ToLower(req.Header("Content-Type")), "form-urlencoded") {
		if err := req.Compute(len(body), func() error { body = f.form(body); return f.err }); err != nil {
			return nil, err
		}
	}
	headers := [][2]string{}
	for key, sent := range req.Headers() {
		name := strings.ToLower(string(key))
		if value, ok := f.header(name, string(sent)); ok {
			headers = append(headers, [2]string{name, value})
		} else if name == "authorization" {
			f.call.authorizationWithheld = true
		}
	}
	if f.withholds("path", req.Path()) {
		return nil, invalid("the path of an endpoint must not contain the credentials of an administrator or of another application")
	}
	// The guest's URL parser must not turn the path into that of an endpoint with a stricter policy.
	if slices.Contains(req.Segments(), "..") {
		return nil, invalid(`the path of an endpoint must not have ".." segments`)
	}
	target := req.BaseURL() + "/" + strings.ReplaceAll(strings.TrimLeft(req.Path(), "/"), `\`, "%5C")
	if query := deleteItems(req.RawQuery(), "&", func(pair string) bool { return f.withholdsRepeatable("query parameter", pair) }); query != "" {
		target += "?" + query
	}
	text, err := json.Marshal(map[string]any{"method": req.Verb(), "url": target, "headers": headers, "body": body})
	return text, cmp.Or(f.err, err)
}

// form returns a form body without the fields that the endpoint must not see.
func (f *requestFilter) form(body []byte) []byte {
	searched := 0
	return []byte(deleteItems(string(body), "&", func(field string) bool {
		name, value, _ := strings.Cut(field[:min(len(field), maxFormSecret)], "=")
		name = wire.DecodeParam(name)
		if name != "access_token" && name != "client_secret" && name != "mfa_token" {
			return false
		}
		searched++
		if searched > maxFormFields && f.err == nil {
			f.err = invalid("a form must have at most %d fields named access_token, client_secret or mfa_token", maxFormFields)
		}
		return f.err != nil || f.withholdsRepeatable("form field "+name, value)
	}))
}

// header returns the value that the endpoint sees of a header whose name is in lowercase.
func (f *requestFilter) header(name, value string) (_ string, visible bool) {
	switch {
	case slices.Contains(hiddenHeaders, name), strings.HasPrefix(name, "x-trellis-"), !f.call.onSite && (name == "cookie" || name == "referer"):
		return "", false
	case f.call.mayBeForged && (name == "cookie" || (name == "authorization" && basicCredentials.MatchString(value))):
		f.call.warn("withheld the header %s, because a page of another origin sent the request", name)
		return "", false
	// A browser repeats any password that it has cached for the portal's origin, such as a proxy's.
	case !f.call.onSite && name == "authorization" && f.req.Header("Sec-Fetch-Site") != "" && basicCredentials.MatchString(value):
		f.call.warn("withheld the Basic credentials of a browser; to read them, give the endpoint a path on the application's site")
		return "", false
	case name == "cookie":
		value = strings.TrimSpace(deleteItems(value, ";", func(cookie string) bool { return serverCookie.MatchString(cookie) || f.withholds("cookie", cookie) }))
		return value, value != ""
	case name == "authorization":
		return value, !f.withholds("header authorization", value)
	}
	return value, !f.withholdsRepeatable("header "+name, value)
}

// withholdsRepeatable is like withholds for a part that a client can repeat when it follows a
// redirect to any destination. The endpoint must then not redirect the request.
func (f *requestFilter) withholdsRepeatable(part, text string) bool {
	withheld := f.withholds(part, text)
	f.call.otherWithheld = f.call.otherWithheld || withheld
	return withheld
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
	if auth.HasForeignCredential(text, app) || f.service.parts.HasAdminMFAToken(text) || strings.Contains(strings.ToLower(text), "portal_key=") {
		return true
	}
	for _, match := range basicCredentials.FindAllStringSubmatch(text, -1) {
		pair := match[1]
		if !strings.Contains(pair, ":") { // Otherwise, the client has not encoded its credentials.
			raw, _ := base64.RawStdEncoding.DecodeString(strings.Trim(pair, `="`)) // Check the valid prefix.
			pair = string(raw)
		}
		if auth.HasForeignCredential(pair, app) || (strings.Contains(pair, ":") && f.mayBeAdmin(pair)) {
			return true
		}
	}
	return false
}

// mayBeAdmin reports whether USERNAME:PASSWORD may belong to an administrator or a client.
func (f *requestFilter) mayBeAdmin(pair string) bool {
	name, _, _ := strings.Cut(pair, ":")
	name = strings.TrimSpace(name)
	f.lookups++
	if _, _, isClient := auth.ParseClientID(name); isClient || f.lookups > maxBasicLookups {
		return true
	}
	admin, err := f.service.parts.Directory.FindAccount(f.req.Context(), entity.Management, strings.ToValidUTF8(name, "\uFFFD"))
	f.err = cmp.Or(f.err, err)
	// Registering the username of a webhook must not block it. The superuser has no such exception,
	// because its clients send its password routinely, so that an application could test guesses.
	return admin != nil && (admin.Superuser() || !f.isSecret(pair))
}

// isSecret reports whether text is the value of one of the application's secrets.
func (f *requestFilter) isSecret(text string) (found bool) {
	err := cluster.Read(f.req.Context(), f.service.parts.Cluster, f.req.App.Number, func(v *storage.View) error {
		secrets, err := f.service.openSecrets(v, f.req.App)
		for _, secret := range secrets {
			found = found || auth.SecretsEqual(secret, text)
		}
		return err
	})
	f.err = cmp.Or(f.err, err)
	return found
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
