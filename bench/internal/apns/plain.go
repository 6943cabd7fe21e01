package apns

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
)

// plainInFlight is the number of concurrent requests of [Broadcast.Send], and of a notifier.
const plainInFlight = 100

// Token returns the push token of device k.
func Token(k int) string { return fmt.Sprintf("%064x", k+1) }

// Broadcast describes the requests that send one payload to the devices 0 to Devices-1.
type Broadcast struct {
	URL     string
	CA      []byte // PEM-encoded certificate of the service
	Header  http.Header
	Payload []byte
	Devices int
}

// Send sends the requests with net/http over one HTTP/2 connection. It stores nothing.
func (b *Broadcast) Send(ctx context.Context) error {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(b.CA)
	transport := &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
		ForceAttemptHTTP2: true, DisableCompression: true, MaxConnsPerHost: 1,
	}
	defer transport.CloseIdleConnections()
	var next atomic.Int64
	var senders sync.WaitGroup
	errs := make([]error, plainInFlight)
	for i := range errs {
		senders.Go(func() {
			for k := int(next.Add(1)); k <= b.Devices && errs[i] == nil; k = int(next.Add(1)) {
				errs[i] = b.sendTo(ctx, transport, k-1)
			}
		})
	}
	senders.Wait()
	return errors.Join(errs...)
}

func (b *Broadcast) sendTo(ctx context.Context, transport *http.Transport, device int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, b.URL+"/3/device/"+Token(device), bytes.NewReader(b.Payload))
	if err != nil {
		return err
	}
	req.Header = b.Header.Clone()
	req.Header.Set("apns-id", fmt.Sprintf("00000000-0000-8000-8000-%012x", device))
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("send to device %d: status %d", device, resp.StatusCode)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}
