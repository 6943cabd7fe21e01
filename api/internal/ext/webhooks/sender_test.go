package webhooks

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// TestSign checks the signature against the example in the Standard Webhooks specification.
func TestSign(t *testing.T) {
	const secret, want = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
	got, err := sign([]string{secret, secret}, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", []byte(`{"test": 2432232314}`))
	if err != nil || got != want+" "+want {
		t.Errorf("%s, %v, want %s twice", got, err, want)
	}
}

// TestPrivateAddresses verifies that no message is sent to a private address, even if the URL
// passed validation earlier.
func TestPrivateAddresses(t *testing.T) {
	inside := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("request reached the private address") }))
	defer inside.Close()
	s := NewSender(DefaultConfig())
	defer s.Close()
	if err := s.Check(t.Context(), inside.URL); err == nil {
		t.Error("URL was not rejected")
	}
	if err := s.Send(t.Context(), Message{URL: inside.URL, ID: "msg_1"}); err == nil || !strings.Contains(err.Error(), "private network") {
		t.Errorf("%v", err)
	}
}

// TestSlowReceiver verifies that Send does not hang if the receiver never responds or sends an
// endless response.
func TestSlowReceiver(t *testing.T) {
	slow := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/talks" {
			w.WriteHeader(http.StatusOK)
			for r.Context().Err() == nil {
				if _, err := w.Write(make([]byte, 64<<10)); err != nil {
					return
				}
			}
		}
		<-r.Context().Done()
		panic(http.ErrAbortHandler) // Returning would complete a response with status 200.
	}))
	defer slow.Close()
	cfg := DefaultConfig()
	cfg.AllowPrivate, cfg.Timeout = true, 300*time.Millisecond
	cfg.RootCAs = slow.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	s := NewSender(cfg)
	defer s.Close()
	if err := s.Send(t.Context(), Message{URL: slow.URL + "/silent", ID: "msg_1"}); err == nil {
		t.Error("Send succeeded although the receiver did not respond")
	}
	cfg.Timeout = time.Minute
	patient := NewSender(cfg)
	defer patient.Close()
	if err := patient.Send(t.Context(), Message{URL: slow.URL + "/talks", ID: "msg_1"}); err != nil {
		t.Errorf("endless response: %v", err)
	}
}

// TestLocalhost verifies that AllowLocalhost allows only receivers on this machine, and that no
// other setting allows a URL without TLS.
func TestLocalhost(t *testing.T) {
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer receiver.Close()
	for _, allow := range []bool{false, true} {
		s := NewSender(Config{Timeout: time.Minute, AllowPrivate: !allow, AllowLocalhost: allow})
		for _, url := range []string{receiver.URL, strings.Replace(receiver.URL, "127.0.0.1", "localhost", 1)} {
			for _, err := range []error{s.Check(t.Context(), url), s.Send(t.Context(), Message{URL: url})} {
				if allow != (err == nil) || !allow && !strings.Contains(err.Error(), "--webhooks-allow-localhost") {
					t.Errorf("%s with AllowLocalhost=%t: %v", url, allow, err)
				}
			}
		}
		for _, url := range []string{"http://10.0.0.1", "http://192.0.32.8", "http://localhost.example.com", "http://localhost@192.0.32.8", "http://a:b@localhost", "ftp://localhost", "http://0.0.0.0"} {
			if s.Check(t.Context(), url) == nil {
				t.Errorf("%s is accepted with AllowLocalhost=%t", url, allow)
			}
		}
		if allow && s.Check(t.Context(), "https://169.254.169.254") == nil {
			t.Error("AllowLocalhost allows a private address")
		}
		s.Close()
	}
}

func TestStalledResponseBodyIsIgnored(t *testing.T) {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	defer receiver.Close()
	s := NewSender(Config{Timeout: time.Minute, AllowLocalhost: true})
	defer s.Close()
	if err := s.Send(t.Context(), Message{URL: receiver.URL}); err != nil {
		t.Error(err)
	}
}

func TestDeliveriesToOneHostDoNotWaitForEachOther(t *testing.T) {
	const deliveries = MaxHooks + 1
	var count atomic.Int32
	allArrived := make(chan struct{})
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if count.Add(1) == deliveries {
			close(allArrived)
		}
		select {
		case <-allArrived:
		case <-r.Context().Done():
		}
	}))
	defer receiver.Close()
	s := NewSender(Config{Timeout: time.Minute, AllowLocalhost: true})
	defer s.Close()
	var senders sync.WaitGroup
	for range deliveries {
		senders.Go(func() {
			if err := s.Send(t.Context(), Message{URL: receiver.URL}); err != nil {
				t.Error(err)
			}
		})
	}
	senders.Wait()
}

func TestRetryAfterExtendsTheBackoff(t *testing.T) {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", r.URL.RawQuery)
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer receiver.Close()
	cfg := DefaultConfig()
	cfg.AllowLocalhost = true
	sender := NewSender(cfg)
	defer sender.Close()
	service := &Service{Parts: Parts{Backoff: time.Second, MaxBackoff: time.Second}}
	for seconds, want := range map[string]time.Duration{"600": 10 * time.Minute, "86400": maxRequestedDelay} {
		h := &hook{}
		next := service.recordFailure(h, sender.Send(t.Context(), Message{URL: receiver.URL + "?" + seconds}))
		if got := next.Sub(time.UnixMilli(h.FailingSince)); got != want {
			t.Errorf("Retry-After: %s delays the next attempt by %v, want %v", seconds, got, want)
		}
	}
}
