package egress

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"syscall"
	"testing"
	"time"
)

func TestCancelingARequestEndsItsHandshake(t *testing.T) {
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	c := NewClient(Config{Timeout: time.Hour}, ClientOptions{Connections: 1})
	defer c.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+ln.Addr().String(), http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if resp, err := c.RoundTrip(req); err == nil {
			resp.Body.Close()
		}
	}()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	_, _ = conn.Read(make([]byte, 1)) // The handshake has started.
	cancel()
	<-done
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection is still open")
	}
}

func TestRedirectToAPrivateAddressIsBlocked(t *testing.T) {
	service := httptest.NewServer(http.RedirectHandler("http://169.254.169.254/", http.StatusFound))
	defer service.Close()
	c := NewClient(DefaultConfig(), ClientOptions{Guarded: true, Connections: 1})
	defer c.Close()
	c.transport.DialContext = dialForRequest(&net.Dialer{Control: func(network, address string, raw syscall.RawConn) error {
		if address == service.Listener.Addr().String() { // It represents a public address.
			return nil
		}
		return Guard(network, address, raw)
	}})
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, service.URL, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Client{Transport: c}).Do(req)
	if err == nil {
		resp.Body.Close()
	}
	if !errors.Is(err, ErrForbidden) {
		t.Errorf("got %v; want %v", err, ErrForbidden)
	}
}
