package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/openapi"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// maxOpenAPIBytes is the maximum size of an application's OpenAPI document.
const maxOpenAPIBytes = 64 << 20

func newTypes() *cobra.Command {
	c := &functionsClient{}
	cmd := &cobra.Command{
		Use:   "types",
		Short: "Generate TypeScript or Go types for an application's entities",
		Long: `Generate TypeScript or Go types for an application's entities. The properties
come from each collection's schema. For a collection without a schema, they are
inferred from the stored entities.

  trellis types --org acme --app shop > shop.d.ts
  trellis types --org acme --app shop --lang go --package shop > shop/types.go

` + client.CredentialsHelp,
		Args: cobra.NoArgs,
	}
	c.AddAppFlags(cmd)
	lang := cmd.Flags().String("lang", "ts", "language of the generated types: ts or go")
	pkg := cmd.Flags().String("package", "types", "package name of the generated Go file (requires --lang go)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var write func(document []byte) (string, error)
		switch *lang {
		case "ts":
			if cmd.Flags().Changed("package") {
				return errors.New("--package requires --lang go")
			}
			write = func(document []byte) (string, error) { return openapi.TypeScript(document, "") }
		case "go":
			write = func(document []byte) (string, error) { return openapi.Go(document, *pkg) }
		default:
			return fmt.Errorf("--lang must be ts or go (got %q)", *lang)
		}
		document, err := c.fetchOpenAPI(cmd.Context())
		if err != nil {
			return err
		}
		text, err := write(document)
		if err == nil {
			_, err = io.WriteString(cmd.OutOrStdout(), text)
		}
		return err
	}
	return cmd
}

// fetchOpenAPI downloads the application's OpenAPI document.
func (c *functionsClient) fetchOpenAPI(ctx context.Context) (text []byte, err error) {
	resp, err := c.Send(ctx, http.MethodGet, fmt.Sprintf("/%s/%s/openapi.json", url.PathEscape(c.Org), url.PathEscape(c.App)), nil)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()
	if text, err = io.ReadAll(io.LimitReader(resp.Body, maxOpenAPIBytes)); err != nil {
		return nil, fmt.Errorf("read OpenAPI document of %s/%s: %w", c.Org, c.App, err)
	}
	return text, nil
}
