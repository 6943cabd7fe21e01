package challenge

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

// Arithmetic is a CAPTCHA that presents a simple arithmetic problem. It works without JavaScript
// and is safe for concurrent use.
type Arithmetic struct{ sealer sealer }

// NewArithmetic returns an arithmetic CAPTCHA, or an error if cfg is invalid.
func NewArithmetic(cfg Config) (*Arithmetic, error) {
	s, err := newSealer(cfg)
	if err != nil {
		return nil, err
	}
	return &Arithmetic{s}, nil
}

// Issue returns a new arithmetic problem for the given purpose.
func (a *Arithmetic) Issue(purpose string) Question {
	issued, text := a.sealer.issue(purpose)
	prompt, _ := a.problem(issued)
	return Question{Seal: text, Prompt: prompt}
}

// Check returns an IllegalArgument error unless the solution is correct and its problem was issued
// for this purpose and has not expired. Each problem allows only one attempt, so that a script
// cannot try every result.
func (a *Arithmetic) Check(_ context.Context, purpose string, solution Solution) error {
	opened, err := a.sealer.open(purpose, solution.Challenge)
	if err != nil {
		return err
	}
	if err := a.sealer.markUsed(opened); err != nil {
		return err
	}
	_, want := a.problem(opened)
	if got := strings.TrimSpace(solution.Response); len(got) > 4 || got != strconv.Itoa(want) {
		return incorrect(". Please solve the new problem.")
	}
	return nil
}

// problem derives an arithmetic problem and its result from the random value in the signed token s.
// The derivation uses the secret key, so the client cannot compute the result from the token, and
// the server does not need to store the result.
func (a *Arithmetic) problem(s seal) (prompt string, result int) {
	b := mac(s.key, "sum", s.random[:], "")
	switch x, y := int(b[1])%19+2, int(b[2])%9+1; b[0] % 3 {
	case 0:
		return fmt.Sprintf("What is %d plus %d?", x, y), x + y
	case 1:
		return fmt.Sprintf("What is %d minus %d?", x+y, y), x
	default:
		x = x%8 + 2
		return fmt.Sprintf("What is %d times %d?", x, y), x * y
	}
}
