package resttest

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	standard "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// Receiver is a webhook endpoint that maintains a map of entities using only the messages that it
// receives.
type Receiver struct {
	*testing.T
	*httptest.Server

	Received  atomic.Int32 // number of messages received, including messages still awaiting a response
	Mu        sync.Mutex
	Secrets   []string       // signing secrets; each message must be signed with at least one
	Statuses  []int          // statuses for the next responses; 200 once they are used up
	Rows      map[string]any // entity names by UUID
	complete  bool
	Resets    int
	Accepted  []string // IDs of the messages that received status 200
	Rejected  []string // IDs of the messages that received any other status
	Positions []string // position in the change feed of each accepted message
}

// NewReceiver starts a [Receiver] that stops when the test ends.
func NewReceiver(t *testing.T) *Receiver {
	r := &Receiver{T: t, Rows: map[string]any{}}
	r.Server = httptest.NewTLSServer(http.HandlerFunc(r.Handle))
	t.Cleanup(r.Close)
	return r
}

// Handle verifies the signature of a message, applies the message and responds.
func (r *Receiver) Handle(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return // The sender has disconnected.
	}
	r.Received.Add(1)
	r.Mu.Lock()
	defer r.Mu.Unlock()
	signed := false
	for _, secret := range r.Secrets {
		check, err := standard.NewWebhook(secret)
		signed = signed || (err == nil && check.Verify(body, req.Header) == nil)
	}
	if !signed {
		r.Errorf("no valid signature for %s in %v", body, req.Header)
	}
	id := req.Header.Get("webhook-id")
	if len(r.Statuses) > 0 {
		status := r.Statuses[0]
		r.Statuses, r.Rejected = r.Statuses[1:], append(r.Rejected, id)
		w.Header().Set("Location", "https://example.com")
		w.WriteHeader(status)
		return
	}
	var m struct {
		Reset   bool
		Changes []struct {
			Set map[string]any
			Out string
		}
		More     bool
		Position string
	}
	if err := json.Unmarshal(body, &m); err != nil {
		r.Errorf("%s: %v", body, err)
	}
	if m.Reset {
		r.Rows = map[string]any{}
		r.Resets++
	}
	for _, c := range m.Changes {
		if c.Set != nil {
			r.Rows[fmt.Sprint(c.Set["uuid"])] = c.Set["name"]
		} else {
			delete(r.Rows, c.Out)
		}
	}
	r.complete = !m.More
	r.Accepted = append(r.Accepted, id)
	r.Positions = append(r.Positions, m.Position)
}

// WithLock calls f while holding the receiver's lock.
func (r *Receiver) WithLock(f func()) {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	f()
}

// WaitForNames waits until the receiver's map contains exactly these names.
func (r *Receiver) WaitForNames(names ...string) {
	r.Helper()
	want := map[string]int{}
	for _, name := range names {
		want[name]++
	}
	waittest.Until(r, "the receiver has "+strings.Join(names, " "), func() bool {
		r.Mu.Lock()
		defer r.Mu.Unlock()
		got := map[string]int{}
		for _, name := range r.Rows {
			got[fmt.Sprint(name)]++
		}
		return r.complete && maps.Equal(got, want)
	})
}

// Configure changes cfg to allow the server to post to the receiver.
func (r *Receiver) Configure(cfg *server.Config) {
	cfg.Webhooks.RootCAs = x509.NewCertPool()
	cfg.Webhooks.RootCAs.AddCert(r.Certificate())
	cfg.Webhooks.AllowPrivate = true
}

// StartForReceiver starts a server that is allowed to post to the receiver.
func StartForReceiver(t *testing.T, r *Receiver) *apitest.Rest {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(cfg *server.Config) {
		r.Configure(cfg)
		cfg.Node.Tasks.Workers = 1
		// Use long timeouts so that a blocked receiver stalls delivery for the whole test.
		cfg.Webhooks.Timeout = time.Hour
		cfg.Node.Tasks.StepTimeout = time.Hour
	}})
	return &apitest.Rest{T: t, Server: s}
}

// Webhook is a test handle for managing a webhook through the API.
type Webhook struct {
	Client *apitest.Rest
	Path   string
}

// WebhooksPath returns the path of an application's webhooks in the management API.
func WebhooksPath(r *apitest.Rest) string {
	org, app, _ := strings.Cut(r.App[1:], "/")
	return "/management/orgs/" + org + "/apps/" + app + "/webhooks"
}

// Create creates a webhook that posts to the receiver.
func (r *Receiver) Create(rest *apitest.Rest, settings string) *Webhook {
	rest.Helper()
	var data map[string]any
	// Hold the lock so that the receiver does not check any signature before it has the webhook's
	// secret.
	r.WithLock(func() {
		data = AdminRequest(rest, "POST", WebhooksPath(rest), fmt.Sprintf(`{"url":%q,%s}`, r.URL+"/hook", settings))
		r.Secrets = append(r.Secrets, fmt.Sprint(data["secret"]))
	})
	return &Webhook{rest, WebhooksPath(rest) + "/" + fmt.Sprint(data["uuid"])}
}
