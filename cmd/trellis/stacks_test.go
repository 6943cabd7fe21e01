package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// stallThreshold is the time after which an unanswered request counts as stalled. It is shorter
// than a node's timeout for reads, so that the stacks still show what the request waits for.
const stallThreshold = 3 * time.Second

// servers maps the HTTP address of each server of a running test to its *process.
var servers sync.Map

// newClient returns a client for concurrent requests that records the stacks of stalled servers.
func newClient() *http.Client {
	return &http.Client{Timeout: time.Minute, Transport: watchingTransport{&http.Transport{MaxIdleConnsPerHost: 64}, stallThreshold}}
}

// watchingTransport records the goroutine stacks of all servers of a test when one of them stalls
// or responds with status 503. The stacks are printed if the test fails.
type watchingTransport struct {
	*http.Transport
	threshold time.Duration
}

// RoundTrip implements [http.RoundTripper].
func (w watchingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	target, ok := servers.Load(req.URL.Host)
	if !ok || req.URL.Path == "/status" { // Readiness probes are expected to fail.
		return w.Transport.RoundTrip(req)
	}
	record := func(event string) {
		for _, value := range servers.Range {
			if p := value.(*process); p.t == target.(*process).t {
				p.recordStacks(fmt.Sprintf("%s %s%s %s", req.Method, req.URL.Host, req.URL.Path, event))
			}
		}
	}
	stall := time.AfterFunc(w.threshold, func() { record("stalled") })
	res, err := w.Transport.RoundTrip(req)
	if stall.Stop() && err == nil && res.StatusCode == http.StatusServiceUnavailable {
		record("returned status 503")
	}
	return res, err
}

// stackRecord holds the goroutine stacks of a process at the most recent stall or status 503.
type stackRecord struct {
	mu   sync.Mutex
	time time.Time
	text string
}

func (r *stackRecord) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text
}

// recordStacks updates p.stacks. Concurrent requests usually fail together, so it does nothing if
// the record is recent.
func (p *process) recordStacks(reason string) {
	r := &p.stacks
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.time) < stallThreshold {
		return
	}
	if stacks, err := p.fetchStacks(); err == nil {
		r.time = time.Now()
		r.text = fmt.Sprintf("goroutines at %s, when %s:\n%s", r.time.Format(time.StampMilli), reason, stacks)
	}
}

// fetchStacks returns the current goroutine stacks of the process, with equal stacks grouped.
func (p *process) fetchStacks() (string, error) {
	client := http.Client{Timeout: 30 * time.Second}
	res, err := client.Get("http://" + p.pprofAddr + "/debug/pprof/goroutine?debug=1")
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return string(text), err
}

// diagnose returns the log of the process, its recorded stacks and, if it is running, its current
// stacks. It terminates a process that does not respond.
func (p *process) diagnose() string {
	stacks, err := p.fetchStacks()
	if err != nil {
		_ = p.stop(syscall.SIGQUIT) // The runtime prints the stacks to the log and exits with an error.
		return fmt.Sprintf("log of %s:\n%s\n%s", p.url, p.out, &p.stacks)
	}
	return fmt.Sprintf("log of %s:\n%s\n%s\ngoroutines at the end of the test:\n%s", p.url, p.out, &p.stacks, stacks)
}

func TestStacksOfStalledServerAreRecorded(t *testing.T) {
	t.Parallel()
	p := launch(t, t.TempDir())
	// The request stalls because its body does not end.
	body, writer := io.Pipe()
	var request sync.WaitGroup
	defer request.Wait()
	defer writer.Close()
	request.Go(func() {
		client := http.Client{Transport: watchingTransport{&http.Transport{DisableKeepAlives: true}, 0}}
		if res, err := client.Post(p.url+"/management/orgs", "application/json", body); err == nil {
			res.Body.Close()
		}
	})
	waittest.Until(t, "the stacks are recorded", func() bool { return p.stacks.String() != "" })
	if got := p.diagnose(); !strings.Contains(got, "/management/orgs stalled") || strings.Count(got, "goroutine profile:") != 2 {
		t.Errorf("want the stacks at the stall and at the end:\n%s", got)
	}
}
