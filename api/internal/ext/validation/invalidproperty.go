package validation

import (
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/trellisdb/trellis/internal/fault"
)

// InvalidProperty returns the dotted path of the property that failed the most recent validation.
// It returns "" if the value was valid, or was invalid as a whole.
func (s *Session) InvalidProperty() string { return s.invalidProperty }

// failedProperty returns the path of the property that the recorded error is about. It must be
// called before [evaluator.reason], which reorders the path.
func (e *evaluator) failedProperty() string {
	var members []string // These errors are reported for the enclosing object.
	switch failure := e.failure.(type) {
	case *kind.Required:
		members = failure.Missing
	case *kind.DependentRequired:
		members = failure.Missing
	case *kind.AdditionalProperties:
		members = failure.Properties
	case *kind.PropertyNames:
		members = []string{failure.Property}
	}
	path := slices.Concat(members[:min(1, len(members))], e.path)
	slices.Reverse(path)
	return fault.Truncate(strings.Join(path, "."), fault.MaxProperty)
}
