package providertest

import (
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// FCM is a fake implementation of Google's token endpoint and the FCM HTTP v1 API. Devices are
// identified by their token. To script the token endpoint's responses, pass [OAuth] as the device
// name.
type FCM struct {
	service
	accounts struct {
		sync.Mutex
		byEmail map[string]fcmAccount // service accounts by email address
		granted map[string]string     // maps each access token to its project
		issued  int
	}
	// ExpiresIn is the reported lifetime of access tokens. Zero means one hour. It must be set
	// before the first token is issued.
	ExpiresIn time.Duration
}

type fcmAccount struct {
	project string
	public  *rsa.PublicKey
}

// OAuth is the device name used to script and count requests to token endpoints.
const OAuth = "oauth"

// NewFCM starts a fake FCM.
func NewFCM(t testing.TB, options ...Option) *FCM {
	t.Helper()
	f := &FCM{}
	f.accounts.byEmail = map[string]fcmAccount{}
	f.accounts.granted = map[string]string{}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /token", f.token)
	mux.HandleFunc("POST /v1/projects/{project}/{verb}", f.send)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		f.reportViolation("FCM: unexpected request %s %s", r.Method, r.URL.Path)
		http.NotFound(w, r)
	})
	f.start(t, mux, options)
	return f
}

// TokenURL returns the URL of the token endpoint.
func (f *FCM) TokenURL() string { return f.URL() + "/token" }

// AddAccount registers a service account.
func (f *FCM) AddAccount(project, email string, public *rsa.PublicKey) {
	f.accounts.Lock()
	defer f.accounts.Unlock()
	f.accounts.byEmail[email] = fcmAccount{project, public}
}

// Revoke invalidates all access tokens.
func (f *FCM) Revoke() {
	f.accounts.Lock()
	defer f.accounts.Unlock()
	clear(f.accounts.granted)
}

func (f *FCM) token(w http.ResponseWriter, r *http.Request) {
	body := f.body(r)
	r.Body = http.NoBody
	resp := f.record(r, OAuth, body)
	f.prepareResponse(w, r, resp)
	form := parseForm(body)
	if resp.Status == 0 && form.Get("grant_type") != "urn:ietf:params:oauth:grant-type:jwt-bearer" {
		f.reportViolation("FCM: invalid grant type %q", form.Get("grant_type"))
	}
	project, why := f.verify(form.Get("assertion"))
	switch {
	case resp.Status != 0:
		if resp.Body == "" {
			resp.Body = fmt.Sprintf(`{"error":%q,"error_description":%q}`, resp.Reason, errorDescription(resp, form.Encode()))
		}
		w.WriteHeader(resp.Status)
		fmt.Fprint(w, resp.Body)
		return
	case why != "":
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprintf(w, `{"error":"invalid_grant","error_description":%q}`, why)
		return
	}
	f.accounts.Lock()
	f.accounts.issued++
	token := fmt.Sprintf("ya29.access-%d", f.accounts.issued)
	f.accounts.granted[token] = project
	f.accounts.Unlock()
	lifetime := f.ExpiresIn
	if lifetime == 0 {
		lifetime = time.Hour
	}
	fmt.Fprintf(w, `{"access_token":%q,"token_type":"Bearer","expires_in":%d}`, token, int(lifetime.Seconds()))
}

// errorDescription returns the error_description for a scripted token endpoint error.
func errorDescription(a Response, form string) string {
	if a.Echo {
		return form
	}
	return "scripted"
}

// verify checks a JWT assertion. It returns the account's project, or the reason why the assertion
// is invalid.
func (f *FCM) verify(assertion string) (project, why string) {
	parsed, err := jose.ParseSignedCompact(assertion, []jose.SignatureAlgorithm{jose.RS256})
	if err != nil {
		return "", "not an RS256 token"
	}
	var claims struct {
		Issuer   string `json:"iss"`
		Subject  string `json:"sub"`
		Audience string `json:"aud"`
		Scope    string `json:"scope"`
		Issued   int64  `json:"iat"`
		Expires  int64  `json:"exp"`
	}
	if err := json.Unmarshal(parsed.UnsafePayloadWithoutVerification(), &claims); err != nil {
		return "", "malformed claims"
	}
	f.accounts.Lock()
	account, ok := f.accounts.byEmail[claims.Issuer]
	f.accounts.Unlock()
	if !ok {
		return "", "unknown account"
	}
	if _, err := parsed.Verify(account.public); err != nil {
		return "", "bad signature"
	}
	switch {
	case claims.Subject != claims.Issuer:
		f.reportViolation("FCM: subject %q differs from issuer", claims.Subject)
	case claims.Audience != f.TokenURL():
		f.reportViolation("FCM: invalid audience %q", claims.Audience)
	case claims.Scope != "https://www.googleapis.com/auth/firebase.messaging":
		f.reportViolation("FCM: invalid scope %q", claims.Scope)
	case claims.Expires <= claims.Issued || claims.Expires-claims.Issued > 3600:
		f.reportViolation("FCM: invalid assertion lifetime of %d s", claims.Expires-claims.Issued)
	}
	return account.project, ""
}

func (f *FCM) send(w http.ResponseWriter, r *http.Request) {
	body := f.body(r)
	m, problem := parseFCMRequest(body)
	resp := f.record(r, m.Message.device(), body)
	f.prepareResponse(w, r, resp)
	if resp.Status == 0 {
		resp = f.validateRequest(r, m.ValidateOnly, problem, resp)
		if resp.Status == http.StatusOK {
			f.show(&m.Message, body)
		}
	}
	switch {
	case resp.Status != http.StatusOK:
		writeFCMError(w, r, resp, m.Message.device())
		return
	case resp.Body != "":
		fmt.Fprint(w, resp.Body)
		return
	}
	fmt.Fprintf(w, `{"name":"projects/%s/messages/0:%d"}`, r.PathValue("project"), f.Total())
}

// validateRequest validates a request and returns the response to send if the test has not scripted
// a status.
func (f *FCM) validateRequest(r *http.Request, validateOnly bool, problem error, a Response) Response {
	token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	f.accounts.Lock()
	project, ok := f.accounts.granted[token]
	f.accounts.Unlock()
	switch {
	case !ok:
		return Response{Status: http.StatusUnauthorized, Body: googleError(http.StatusUnauthorized, "UNAUTHENTICATED", "Request had invalid authentication credentials.", "")}
	case r.PathValue("verb") != "messages:send":
		f.reportViolation("FCM: unexpected path %s", r.URL.Path)
		return Response{Status: http.StatusNotFound, Body: "<html>not found</html>"}
	case project != r.PathValue("project"):
		return Response{Status: http.StatusForbidden, Body: googleError(http.StatusForbidden, "PERMISSION_DENIED", "The caller does not have permission", "")}
	case problem != nil:
		f.reportViolation("FCM: %v", problem)
		return Response{Status: http.StatusBadRequest, Body: googleError(http.StatusBadRequest, "INVALID_ARGUMENT", problem.Error(), "INVALID_ARGUMENT")}
	case r.Header.Get("Content-Type") != "application/json":
		f.reportViolation("FCM: invalid content type %q", r.Header.Get("Content-Type"))
	}
	if validateOnly {
		return Response{Status: http.StatusBadRequest, Body: googleError(http.StatusBadRequest, "INVALID_ARGUMENT", "The registration token is not a valid FCM registration token", "INVALID_ARGUMENT")}
	}
	a.Status = http.StatusOK
	return a
}

// writeFCMError writes a v1 API error response.
func writeFCMError(w http.ResponseWriter, r *http.Request, a Response, token string) {
	if a.Body == "" {
		message := "scripted"
		if a.Echo {
			message = echo(r, token)
		}
		a.Body = googleError(a.Status, statusName(a.Status), message, a.Reason)
	}
	w.WriteHeader(a.Status)
	fmt.Fprint(w, a.Body)
}

// googleError returns the JSON body of a Google API error. The FCM error detail is omitted if
// reason is empty.
func googleError(code int, status, message, reason string) string {
	inner := map[string]any{"code": code, "status": status, "message": message}
	if reason != "" {
		inner["details"] = []any{map[string]any{"@type": "type.googleapis.com/google.firebase.fcm.v1.FcmError", "errorCode": reason}}
	}
	text, _ := json.Marshal(map[string]any{"error": inner})
	return string(text)
}

func statusName(code int) string {
	switch code {
	case http.StatusBadRequest:
		return "INVALID_ARGUMENT"
	case http.StatusUnauthorized:
		return "UNAUTHENTICATED"
	case http.StatusForbidden:
		return "PERMISSION_DENIED"
	case http.StatusNotFound:
		return "NOT_FOUND"
	case http.StatusTooManyRequests:
		return "RESOURCE_EXHAUSTED"
	case http.StatusInternalServerError:
		return "INTERNAL"
	}
	return "UNAVAILABLE"
}
