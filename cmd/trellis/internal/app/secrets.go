package app

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/textfile"
)

const maxFunctionSecretBytes = 8 << 10 // the server's limit

func newSecrets() *cobra.Command {
	set := &cobra.Command{
		Use:   "set NAME",
		Short: "Set a secret to the text on standard input",
		Long: `Set a secret to the text on standard input, which must be UTF-8 of at most
8 KiB. One trailing newline (LF or CRLF) is removed. Actions and endpoints read
the value from ctx.secrets.NAME.

  trellis secrets set STRIPE --org acme --app shop < file`,
		Args: checkSecretName,
	}
	create := set.Flags().Bool("create", false, "create the project's application if it does not exist")
	remove := &cobra.Command{Use: "delete NAME", Short: "Delete a secret", Args: checkSecretName}
	list := &cobra.Command{Use: "list", Short: "List the names of the secrets", Args: cobra.NoArgs}
	cmd := &cobra.Command{Use: "secrets", Short: "Manage the secrets of an application's functions"}
	cmd.AddCommand(
		newFunctionsCommand(set, func(c *functionsClient, args []string) error {
			value, err := readSecretValue(set.InOrStdin())
			if err != nil {
				return err
			}
			return c.setSecret(set, args[0], value, *create)
		}),
		newFunctionsCommand(remove, func(c *functionsClient, args []string) error {
			return c.manage(remove.Context(), http.MethodDelete, "/secrets/"+args[0], nil, nil)
		}),
		newFunctionsCommand(list, func(c *functionsClient, _ []string) error {
			var response struct{ Data []string }
			err := c.manage(list.Context(), http.MethodGet, "/secrets", nil, &response)
			for _, name := range response.Data {
				fmt.Fprintln(list.OutOrStdout(), client.EscapeLine(name))
			}
			return err
		}),
	)
	return cmd
}

// setSecret stores a secret. If create is true, it first creates a missing application.
func (c *functionsClient) setSecret(cmd *cobra.Command, name, value string, create bool) (err error) {
	d := newDeployment(cmd, c)
	d.create = create
	if create {
		if c.Project == nil {
			return fmt.Errorf("--create requires a project: %w", cmp.Or(c.ProjectErr, client.ErrNoProject))
		}
		if d.settings, err = projectSettings(c.Project, c.Env, c.IsLocalProject()); err != nil {
			return err
		}
		if err := d.ensureApplication(cmd.Context()); err != nil {
			return err
		}
	}
	err = c.manage(cmd.Context(), http.MethodPut, "/secrets/"+name, map[string]string{"value": value}, nil)
	if hasStatus(err, http.StatusNotFound) && c.Project != nil && !create {
		return d.explainMissingApplication(err)
	}
	return err
}

// checkSecretName requires one valid name. Its errors omit the arguments, which may contain the
// value by mistake.
func checkSecretName(_ *cobra.Command, args []string) error {
	if len(args) != 1 || !client.SecretName.MatchString(args[0]) {
		return errors.New("the only argument must be a name of 1 to 64 letters, digits and underscores that does not start with a digit; values are read from standard input")
	}
	return nil
}

// readSecretValue reads a secret and removes one trailing newline.
func readSecretValue(r io.Reader) (string, error) {
	text, err := io.ReadAll(io.LimitReader(r, int64(maxFunctionSecretBytes+len("\r\n")+1)))
	if err == nil && len(text) <= maxFunctionSecretBytes {
		text, err = textfile.Decode("standard input", text)
		if err != nil {
			return "", fmt.Errorf("%w, or encode binary data, for example in base64", err)
		}
	}
	value, cut := strings.CutSuffix(string(text), "\n")
	if cut {
		value = strings.TrimSuffix(value, "\r")
	}
	switch {
	case err != nil:
		return "", err
	case value == "":
		return "", errors.New("missing value: standard input is empty")
	case len(value) > maxFunctionSecretBytes:
		return "", fmt.Errorf("the value exceeds the limit of %d KiB", maxFunctionSecretBytes>>10)
	case !utf8.ValidString(value):
		return "", errors.New("the value must be valid UTF-8; encode binary data, for example in base64")
	}
	return value, nil
}
