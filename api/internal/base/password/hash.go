package password

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/crypto/bcrypt"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/throttle"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/identity"
	"github.com/trellisdb/trellis/internal/legacyhash"
	"github.com/trellisdb/trellis/storage/entity"
)

// Bcrypt computes bcrypt hashes. It must be safe for concurrent use.
type Bcrypt interface {
	// Generate behaves like [bcrypt.GenerateFromPassword].
	Generate(password []byte, cost int) ([]byte, error)
	// Compare behaves like [bcrypt.CompareHashAndPassword].
	Compare(hash, password []byte) error
}

type libraryBcrypt struct{}

func (libraryBcrypt) Generate(password []byte, cost int) ([]byte, error) {
	return bcrypt.GenerateFromPassword(password, cost)
}

func (libraryBcrypt) Compare(hash, password []byte) error {
	return bcrypt.CompareHashAndPassword(hash, password)
}

// Checker hashes and compares passwords with bounded concurrency, so that a flood of sign-ins
// cannot starve other requests of CPU. It is safe for concurrent use.
type Checker struct {
	*throttle.Throttle // counts wrong passwords

	bcrypt Bcrypt
	cost   int
	slots  *fairshare.Queue   // separate from the CPU queue, because a hash cannot yield
	dummy  []byte             // hash that matches no password, used to equalize timing for unknown accounts
	PINs   *throttle.Throttle // separate, so that PINs do not affect the limits for passwords
}

// New returns a checker, or an error if cfg is invalid.
func New(cfg Config) (*Checker, error) {
	switch {
	case cfg.Bcrypt == nil:
		return nil, errors.New("password: Config.Bcrypt is required")
	case cfg.PasswordSlots < 1:
		return nil, fmt.Errorf("password: Config.PasswordSlots must be at least 1 (got %d)", cfg.PasswordSlots)
	case cfg.MaxTracked < 1:
		return nil, fmt.Errorf("password: Config.MaxTracked must be at least 1 (got %d)", cfg.MaxTracked)
	case cfg.ThrottleAfter < 1:
		return nil, fmt.Errorf("password: Config.ThrottleAfter must be at least 1 (got %d)", cfg.ThrottleAfter)
	case cfg.AddressAfter < 1:
		return nil, fmt.Errorf("password: Config.AddressAfter must be at least 1 (got %d)", cfg.AddressAfter)
	}
	if cfg.BcryptCost < bcrypt.MinCost || cfg.BcryptCost > bcrypt.MaxCost {
		return nil, fmt.Errorf("bcrypt cost must be between %d and %d (got %d)", bcrypt.MinCost, bcrypt.MaxCost, cfg.BcryptCost)
	}
	p := &Checker{
		bcrypt: cfg.Bcrypt, cost: cfg.BcryptCost, dummy: dummyHash(cfg.BcryptCost), slots: fairshare.NewQueue(max(1, cfg.PasswordSlots/2)),
		Throttle: throttle.New(cfg.ThrottleAfter, cfg.AddressAfter, cfg.ThrottleMax, cfg.MaxTracked),
		PINs:     throttle.New(cfg.ThrottleAfter, cfg.AddressAfter, cfg.ThrottleMax, cfg.MaxTracked),
	}
	return p, nil
}

// dummyHash returns a well-formed bcrypt hash whose salt and digest are zero, so that no password
// matches it. Computing a real hash would take a second on a node with a tenth of a core.
func dummyHash(cost int) []byte {
	const saltLen, digestLen = 22, 31
	return fmt.Appendf(nil, "$2a$%02d$%s", cost, bytes.Repeat([]byte("."), saltLen+digestLen))
}

// maxBcryptInput is the number of bytes of a password that bcrypt uses.
const maxBcryptInput = 72

// bcryptInput returns the bytes to pass to bcrypt. A password that is too long for bcrypt is first
// hashed with SHA-256.
func bcryptInput(password string) []byte {
	if len(password) <= maxBcryptInput {
		return []byte(password)
	}
	sum := sha256.Sum256([]byte("long password\x00" + password))
	return []byte(base64.RawStdEncoding.EncodeToString(sum[:]))
}

// slot waits for a hashing slot and returns a function that releases it. It returns an Overloaded
// error if ctx is canceled first.
func (p *Checker) slot(ctx context.Context) (func(), error) {
	client := fairshare.Address(auth.AddressOf(ctx))
	if budget := fairshare.BudgetOf(ctx); budget != nil {
		client = budget.Client()
	}
	if p.slots.Enter(ctx, client) {
		return func() { p.slots.Leave(client) }, nil
	}
	return nil, fault.Wrap(ctx.Err(), fault.Overloaded, "too many concurrent sign-ins; try again")
}

// Hash returns the bcrypt hash of a password. It returns an Overloaded error if no hashing slot is
// available.
func (p *Checker) Hash(ctx context.Context, password string) ([]byte, error) {
	release, err := p.slot(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	h, err := p.bcrypt.Generate(bcryptInput(identity.Password(password)), p.cost)
	if err != nil {
		return nil, fmt.Errorf("hash password: %w", err)
	}
	return h, nil
}

// maxCost is the highest bcrypt cost accepted in an imported hash. Without a limit, one sign-in
// could occupy a slot for hours.
const maxCost = 16

// decodeUsergridHash decodes a bcrypt hash imported from Usergrid, which stores hashes in base64.
// It returns other hashes unchanged.
func decodeUsergridHash(hash []byte) []byte {
	if len(hash) == 0 || hash[0] == '$' {
		return hash
	}
	text := strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimRight(string(hash), "="))
	if decoded, err := base64.RawStdEncoding.DecodeString(text); err == nil && len(decoded) > 0 && decoded[0] == '$' {
		return decoded
	}
	return hash
}

// Is reports whether any Unicode form of password matches hash. If hash is empty, it takes the
// usual time and returns false. Is does not throttle, so use [Checker.Check] for input from
// unauthenticated clients.
func (p *Checker) Is(ctx context.Context, hash []byte, password string) (bool, error) {
	for _, form := range identity.Passwords(password) {
		matches, err := p.compare(ctx, hash, form)
		if err != nil {
			return false, err
		}
		if matches {
			return true, nil
		}
	}
	return false, nil
}

// compare is like [Checker.Is] for exactly the given bytes.
func (p *Checker) compare(ctx context.Context, hash []byte, password string) (bool, error) {
	release, err := p.slot(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	hash, input := decodeUsergridHash(hash), bcryptInput(password)
	known := len(hash) > 0
	old := string(hash)
	if legacyhash.Is(old) {
		hash, input = legacyhash.Bcrypt(old, password)
	}
	if cost, err := bcrypt.Cost(hash); known && (err != nil || cost > maxCost) {
		known = false
	}
	if !known {
		hash = p.dummy
	}
	err = p.bcrypt.Compare(hash, input)
	if err != nil && len(password) > maxBcryptInput {
		err = p.compareTruncated(hash, password, legacyhash.Is(old))
	}
	switch {
	// Check legacy hash formats only after running bcrypt, so that the response time does not
	// reveal which format an account uses.
	case legacyhash.Matches(old, password):
		return true, nil
	case err == nil:
		return known, nil
	case errors.Is(err, bcrypt.ErrMismatchedHashAndPassword):
		return false, nil
	}
	// Treat a malformed imported hash as a mismatch rather than an internal error.
	return false, nil
}

// compareTruncated compares the start of a long password with hash, because other systems, such as
// Parse Server, let bcrypt ignore the rest. Their hashes have the same format as native ones. Among
// native hashes, only the hash of a password with exactly these bytes matches. A legacy hash never
// matches, but takes the same time.
func (p *Checker) compareTruncated(hash []byte, password string, isLegacy bool) error {
	if isLegacy {
		hash = p.dummy
	}
	return p.bcrypt.Compare(hash, []byte(password[:maxBcryptInput]))
}

// Check is like [Checker.Is], but throttles failures. hash is nil if the account does not exist.
func (p *Checker) Check(ctx context.Context, app entity.AppID, who string, hash []byte, password string) (bool, error) {
	return p.Try(ctx, app, who, func() (bool, error) { return p.Is(ctx, hash, password) })
}

// Random returns a random password with 144 bits of entropy.
func Random() (string, error) {
	var b [18]byte
	if _, err := rand.Read(b[:]); err != nil {
		return "", fmt.Errorf("generate random password: %w", err)
	}
	return base64.RawURLEncoding.EncodeToString(b[:]), nil
}
