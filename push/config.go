package push

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/push/provider"
)

// Verify is the policy for checking a notifier's credentials with its push service.
type Verify string

// Credential verification policies.
const (
	VerifyStrict Verify = "strict" // reject a notifier whose credentials the push service rejects
	VerifyWarn   Verify = "warn"   // store the notifier, but mark it as unverified
	VerifyOff    Verify = "off"    // do not contact the push service
)

// Config configures an Engine. Use DefaultConfig to obtain the default values.
type Config struct {
	Verify   Verify `key:"push-verify,noflag" default:"warn" choices:"strict,warn,off" help:"selects how a new notifier's credentials are checked: strict, warn or off"`
	Receipts string `key:"push-receipts,noflag" default:"errors" choices:"errors,all" help:"selects whether a receipt is stored only for failed deliveries (errors) or for every delivery (all)"`
	// Each notifier may have two in-flight messages that do not count toward NodeInFlight.
	NodeInFlight int `key:"push-in-flight,noflag" default:"1000" range:"1," help:"the maximum number of push messages in flight on a node"`
	InFlight     InFlightLimits

	Providers provider.Set
	// SharedTokens lets a token receive the notifications of every device that has it, instead of only
	// those of the device that registered it last.
	SharedTokens bool

	MaxConcurrentWrites int // maximum number of concurrent outcome writes per notifier

	BreakerPause           time.Duration // time for which a notifier is paused after its credentials are rejected
	RetryCap               time.Duration // maximum backoff between delivery attempts, unless the push service requests a longer delay
	PageSize               int           // number of devices examined per task step
	VerifyTimeout          time.Duration // timeout for verifying credentials
	BatchDelay             time.Duration // maximum time for which a delivery outcome is buffered to be written in a batch
	LeadershipPollInterval time.Duration // interval for checking which partitions this node leads
	// Wait is the initial interval at which a notification's task checks whether all deliveries
	// have finished. The interval doubles until it reaches MaxWait.
	Wait         time.Duration
	MaxWait      time.Duration
	IdleTimeout  time.Duration // idle time after which a notifier's connections are closed
	CloseTimeout time.Duration // time that Close allows for in-flight messages to finish

	// Resources is the node's memory and CPU time. If it is nil, they are not limited.
	Resources *fairshare.Resources
	// Metrics is the registry for the engine's metrics. It may be nil.
	Metrics prometheus.Registerer
}

// InFlightLimits holds the maximum number of in-flight messages per notifier, by provider.
type InFlightLimits struct {
	Apple   int
	Google  int
	Windows int
	WebPush int
	Noop    int
	Other   int // limit for any other provider in Config.Providers
}

// DefaultConfig returns the default configuration. The caller must set Providers.
func DefaultConfig() Config {
	return setting.WithDefaults(Config{
		InFlight:               InFlightLimits{Apple: 100, Google: 100, Windows: 20, WebPush: 20, Noop: 100, Other: 20},
		MaxConcurrentWrites:    4,
		BreakerPause:           time.Minute,
		RetryCap:               5 * time.Minute,
		PageSize:               500,
		VerifyTimeout:          10 * time.Second,
		BatchDelay:             50 * time.Millisecond,
		LeadershipPollInterval: 250 * time.Millisecond,
		Wait:                   2 * time.Second,
		MaxWait:                time.Minute,
		IdleTimeout:            10 * time.Minute,
		CloseTimeout:           3 * time.Second,
	})
}

func (c *Config) validate(log *slog.Logger) error {
	switch {
	case len(c.Providers) == 0:
		return fmt.Errorf("push: no providers configured")
	case min(c.InFlight.Apple, c.InFlight.Google, c.InFlight.Windows, c.InFlight.WebPush, c.InFlight.Noop, c.InFlight.Other) < 1:
		return fmt.Errorf("push: InFlight limits must be positive (got %+v)", c.InFlight)
	case c.MaxConcurrentWrites < 1:
		return fmt.Errorf("push: MaxConcurrentWrites must be positive (got %d)", c.MaxConcurrentWrites)
	case c.PageSize < 1 || c.PageSize > maxPageSize:
		return fmt.Errorf("push: page size must be between 1 and %d (got %d)", maxPageSize, c.PageSize)
	case c.BreakerPause <= 0:
		return fmt.Errorf("push: BreakerPause must be positive (got %v)", c.BreakerPause)
	case c.RetryCap <= 0:
		return fmt.Errorf("push: RetryCap must be positive (got %v)", c.RetryCap)
	case c.VerifyTimeout <= 0:
		return fmt.Errorf("push: VerifyTimeout must be positive (got %v)", c.VerifyTimeout)
	case c.BatchDelay <= 0:
		return fmt.Errorf("push: BatchDelay must be positive (got %v)", c.BatchDelay)
	case c.LeadershipPollInterval <= 0:
		return fmt.Errorf("push: LeadershipPollInterval must be positive (got %v)", c.LeadershipPollInterval)
	case c.Wait <= 0:
		return fmt.Errorf("push: Config.Wait must be positive (got %v)", c.Wait)
	case c.IdleTimeout <= 0:
		return fmt.Errorf("push: IdleTimeout must be positive (got %v)", c.IdleTimeout)
	case c.CloseTimeout <= 0:
		return fmt.Errorf("push: CloseTimeout must be positive (got %v)", c.CloseTimeout)
	case c.MaxWait < c.Wait:
		return fmt.Errorf("push: MaxWait (%v) must not be less than Wait (%v)", c.MaxWait, c.Wait)
	case log == nil:
		return fmt.Errorf("push: missing logger")
	}
	if err := setting.Of(c).Check(); err != nil {
		return fmt.Errorf("push: %w", err)
	}
	return nil
}

// maxPageSize keeps a page of deliveries within the size limit of a single command.
const maxPageSize = 1000

// allReceipts reports whether successful deliveries get a receipt even if their notification does
// not request one.
func (c *Config) allReceipts() bool { return c.Receipts == "all" }

func (c *Config) inFlight(kind string) int {
	switch kind {
	case provider.Apple:
		return c.InFlight.Apple
	case provider.Google:
		return c.InFlight.Google
	case provider.Windows:
		return c.InFlight.Windows
	case provider.WebPush:
		return c.InFlight.WebPush
	case provider.Noop:
		return c.InFlight.Noop
	}
	return c.InFlight.Other
}
