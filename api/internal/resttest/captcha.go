package resttest

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages/challenge"
	"github.com/trellisdb/trellis/internal/fault"
)

// Captcha is a CAPTCHA whose only solution is "solved".
type Captcha struct{}

// Widget returns a widget with the class "g-recaptcha".
func (Captcha) Widget() *challenge.Widget { return &challenge.Widget{Class: "g-recaptcha"} }

// Check returns an IllegalArgument error for a wrong solution.
func (Captcha) Check(_ context.Context, solution string) error {
	if solution != "solved" {
		return fault.New(fault.IllegalArgument, "wrong solution")
	}
	return nil
}
