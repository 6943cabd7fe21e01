package app

import (
	"errors"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/fault"
)

// consent lists effects of a deployment that need confirmation. Neither implies the other, so that
// confirming a migration does not also confirm a wrong rule.
type consent struct{ destructive, widening bool }

var fullConsent = consent{destructive: true, widening: true}

func (c consent) with(other consent) consent {
	return consent{destructive: c.destructive || other.destructive, widening: c.widening || other.widening}
}

// flags returns the flags that give the consent, which must not be empty.
func (c consent) flags() string {
	switch {
	case !c.widening:
		return "--yes"
	case !c.destructive:
		return "--allow-widening"
	}
	return "--yes --allow-widening"
}

// missingConsent returns the consent for whose lack the server has rejected a submission. It is
// empty if err is nil or another error.
func missingConsent(err error) consent {
	rejected, ok := errors.AsType[*client.RequestError](err)
	if !ok || rejected.Code != string(fault.ConfirmationRequired) {
		return consent{}
	}
	summary, _, _ := strings.Cut(rejected.Description, "\n")
	widening := strings.Contains(summary, "allowWidening=true")
	return consent{destructive: !widening || strings.Contains(summary, "allowDestructive=true"), widening: widening}
}

// ask asks the user one question for each part of the consent, and reports whether the user has
// given all of it.
func (d *deployment) ask(needed consent) bool {
	if d.confirm == nil {
		return false
	}
	if needed.destructive && !d.confirm("Apply these changes, including the destructive ones?") {
		return false
	}
	return !needed.widening || d.confirm("These changes can give users or guests more access to stored entities. Allow that?")
}

// confirmCommand returns the quoted command that confirms an unattended deployment.
func (d *deployment) confirmCommand(missing consent) string {
	command := "trellis deploy"
	if !d.isProject {
		command += " DIR"
	}
	return `"` + command + " " + missing.flags() + d.AppFlags + `"`
}

// unconfirmed returns the error for a deployment that lacks consent. advice is empty or the start
// of the sentence that suggests a remedy.
func (d *deployment) unconfirmed(missing consent, advice string) error {
	subject := "destructive changes were"
	if missing == fullConsent {
		subject = "destructive changes and wider access were"
	} else if missing.widening {
		subject = "wider access was"
	}
	remedy := "use " + missing.flags()
	if d.unattended {
		remedy = "run " + d.confirmCommand(missing)
	}
	return fmt.Errorf("%s not confirmed, so nothing was changed; %s%s to apply the changes", subject, advice, remedy)
}
