package rows

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/trellisdb/trellis/internal/fault"
)

// Question describes an ambiguity of a file. Nothing may be stored until the user has answered it
// with an option of the import, or has corrected the file. As an error, it has the code
// IllegalArgument.
type Question struct {
	Message string   `json:"message"`
	Option  string   `json:"option" doc:"field of the import that answers the question"`
	Column  string   `json:"column,omitempty" doc:"if the option is columns, the member to set"`
	Choices []string `json:"choices,omitempty" doc:"likely values of the option"`
}

// Ask returns a question. Each "OPTION" in the format is replaced with the option's names in the
// API and on the command line.
func Ask(option string, choices []string, format string, args ...any) *Question {
	var flag strings.Builder
	for _, c := range strings.Replace(option, "columns", "column", 1) {
		if unicode.IsUpper(c) {
			flag.WriteByte('-')
		}
		flag.WriteRune(unicode.ToLower(c))
	}
	format = strings.ReplaceAll(format, "OPTION", fmt.Sprintf("%q (--%s)", option, flag.String()))
	return &Question{Message: fmt.Sprintf(format, args...), Option: option, Choices: choices}
}

func (q *Question) Error() string { return q.Message }

// Unwrap returns the question as a [fault.Error].
func (q *Question) Unwrap() error { return fault.New(fault.IllegalArgument, "%s", q.Message) }
