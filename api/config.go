package api

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/internal/tracing"
)

// Config configures a [Server]. All limits are required; see [DefaultConfig].
type Config struct {
	BaseURL        string   `key:"base-url" help:"public URL of the API, used for links in responses (default: derived from the first --domain, or from each request)"`
	Origins        []string `key:"allowed-origins" help:"origins (https://HOST), in addition to the server's own, whose pages may authenticate with a password cached by the browser, and may manage a loopback server"`
	TrustedProxies Networks `key:"trusted-proxies" help:"addresses or CIDR networks of trusted proxies; the server honors their X-Forwarded-For, X-Forwarded-Proto and X-Forwarded-Host headers, and falls back to their Forwarded header"`
	Portal         bool     `key:"portal" default:"true" help:"serve the web portal at /portal/; if false, serve only the API"`
	LogRequests    bool     `key:"log-requests" help:"log the ID, path, caller, status and duration of every request, but not its query string"`

	HeaderBytes int // maximum size of the request line and headers; also the size of each connection's read buffer
	URIBytes    int // maximum size of the path and query string
	BodyBytes   int // maximum size of one request body, after decompression
	// Resources is the node's memory and CPU time. If it is nil, the server creates its own.
	Resources *fairshare.Resources
	// LowMemory, which may be nil, reports whether the heap is almost full. While it returns true,
	// the server admits few concurrent requests.
	LowMemory func() bool

	Connections    int           // maximum number of open connections, divided among clients; excess connections get a 503
	Handlers       int           // number of requests that one client can run concurrently; excess requests wait
	Streams        int           // maximum number of concurrent change streams and long polls, divided among clients
	HeadTimeout    time.Duration // timeout for reading the request headers, measured from the first byte
	BodyTimeout    time.Duration // timeout for reading the request body, or each 64 KiB of an upload
	WriteTimeout   time.Duration // timeout for the client to read a response
	IdleTimeout    time.Duration // maximum idle time between requests on a connection
	RequestTimeout time.Duration // timeout for a handler to produce a response
	DialTimeout    time.Duration // timeout for connecting to another node
	GzipFrom       int           // minimum response size for gzip compression, in bytes; 0 disables compression

	// LocalOnly protects a development server from the web pages that its user visits. The server
	// then rejects host names other than local ones and those of sites, and management requests from
	// other machines or from origins that are neither local nor in Origins.
	LocalOnly bool

	Version string // version reported by /status

	Traces *tracing.Tracer // request tracer; nil disables tracing

	// Metrics is the registry for the server's metrics. It may be nil.
	Metrics prometheus.Registerer
}

// Networks is a list of IP networks.
type Networks []netip.Prefix

// ParseList implements [setting.ListParser]. Each entry is an IP address or a CIDR network.
func (n *Networks) ParseList(entries []string) error {
	*n = nil
	for _, text := range entries {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			addr, addrErr := netip.ParseAddr(text)
			if addrErr != nil {
				return fmt.Errorf("entries must be IP addresses or CIDR networks (got %q)", text)
			}
			p = netip.PrefixFrom(addr, addr.BitLen())
		}
		*n = append(*n, p.Masked())
	}
	return nil
}

// DefaultConfig returns a valid configuration with the default limits.
func DefaultConfig() Config {
	return setting.WithDefaults(Config{
		HeaderBytes:    16 << 10,
		URIBytes:       12 << 10,
		BodyBytes:      16 << 20,
		Connections:    4096,
		Handlers:       128,
		Streams:        12_800, // One application can use at most 4/5 of the streams.
		HeadTimeout:    15 * time.Second,
		BodyTimeout:    45 * time.Second,
		WriteTimeout:   30 * time.Second,
		IdleTimeout:    90 * time.Second,
		RequestTimeout: 15 * time.Second,
		DialTimeout:    time.Second,
		GzipFrom:       2 << 10,
		Version:        "dev",
	})
}

func (c *Config) validate() error {
	for _, bound := range []struct {
		name    string
		value   int64
		minimum int64
	}{
		{"header bytes", int64(c.HeaderBytes), 1 << 10},
		{"URI bytes", int64(c.URIBytes), 256},
		{"body bytes", int64(c.BodyBytes), 1 << 10},
		{"connections", int64(c.Connections), 1},
		{"handlers", int64(c.Handlers), 1},
		{"streams", int64(c.Streams), 1},
		{"head timeout", int64(c.HeadTimeout), 1},
		{"body timeout", int64(c.BodyTimeout), 1},
		{"write timeout", int64(c.WriteTimeout), 1},
		{"idle timeout", int64(c.IdleTimeout), 1},
		{"request timeout", int64(c.RequestTimeout), 1},
		{"dial timeout", int64(c.DialTimeout), 1},
	} {
		if bound.value < bound.minimum {
			return fmt.Errorf("api: %s must be at least %d (got %d)", bound.name, bound.minimum, bound.value)
		}
	}
	if strings.HasSuffix(c.BaseURL, "/") {
		return fmt.Errorf("api: base URL %q must not end with a slash", c.BaseURL)
	}
	return nil
}

// LimitToFiles lowers the limits on connections and streams so that they leave an eighth of the
// given number of file descriptors free. It reports whether it changed them. Zero means no limit.
func (c *Config) LimitToFiles(files uint64) bool {
	available, wanted := int(min(files, 1<<30)/8*7), c.Connections+c.Streams // #nosec G115 -- small
	if files == 0 || wanted <= available {
		return false
	}
	c.Connections = max(1, c.Connections*available/wanted)
	c.Streams = max(1, c.Streams*available/wanted)
	return true
}
