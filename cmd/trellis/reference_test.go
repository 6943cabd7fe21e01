package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
)

const generatedNotice = `<!-- Generated from the code by "make reference". Do not edit. -->`

// TestCommandReferenceIsCurrent verifies that the documentation of the commands matches their help
// texts. The page describes the credentials and the connection flags only once.
func TestCommandReferenceIsCurrent(t *testing.T) {
	root := newRoot()
	// This command has the shared help text, and no flags other than the connection flags.
	model, _, err := root.Find([]string{"advice"})
	if err != nil {
		t.Fatal(err)
	}
	_, credentials, _ := strings.Cut(model.Long, "\n\n") // Its own text is one paragraph.

	var page strings.Builder
	fmt.Fprintf(&page, "# Command line\n\n%s\n\n`trellis COMMAND --help` prints the same information.\n", generatedNotice)
	page.WriteString("\nThe separate program `trellis-import` is described in the [migration guide](../guides/migration.md#convert-without-importing).\n")
	fmt.Fprintf(&page, "\n## Connection flags and credentials\n\nMany commands share these flags:\n\n```text\n%s```\n",
		model.LocalFlags().FlagUsagesWrapped(120))
	fmt.Fprintf(&page, "\nFor a command that has `--app`, unless its section lists other credentials:\n\n```text\n%s\n```\n", credentials)
	var describe func(*cobra.Command)
	describe = func(c *cobra.Command) {
		text := c.Long
		if text == "" {
			text = c.Short + "."
		}
		var shared []string
		own := pflag.NewFlagSet("", pflag.ContinueOnError)
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if same := model.LocalFlags().Lookup(f.Name); same != nil && same.Usage == f.Usage {
				shared = append(shared, "--"+f.Name)
			} else {
				own.AddFlag(f)
			}
		})
		if own.Lookup("app") != nil || slices.Contains(shared, "--app") {
			text = strings.Replace(text, "\n\n"+credentials, "", 1)
		}
		fmt.Fprintf(&page, "\n## %s\n\n```text\n%s\n\nUsage: %s\n", c.CommandPath(), text, c.UseLine())
		if c.Name() == "serve" {
			page.WriteString("```\n\nSee [all settings](settings.md) for the flags.\n")
			return
		}
		page.WriteString(own.FlagUsagesWrapped(120))
		if len(shared) > 0 {
			fmt.Fprintf(&page, "Connection flags: %s\n", strings.Join(shared, ", "))
		}
		page.WriteString("```\n")
		for _, sub := range c.Commands() {
			// Cobra adds a subcommand of "completion" for each shell, which explains itself.
			if !sub.Hidden && c.Name() != "completion" {
				describe(sub)
			}
		}
	}
	for _, c := range root.Commands() {
		if !c.Hidden {
			describe(c)
		}
	}
	goldentest.CompareFile(t, repositoryRoot+"/docs/reference/cli.md", page.String())
}

// TestSettingsReferenceIsCurrent verifies that the documentation of the server settings matches the
// code.
func TestSettingsReferenceIsCurrent(t *testing.T) {
	var page strings.Builder
	fmt.Fprintf(&page, "# All settings\n\n%s\n\n", generatedNotice)
	page.WriteString("Each setting is a key in the configuration file and an environment variable: `data-dir` is `TRELLIS_DATA_DIR`. " +
		"Some settings are also flags of `trellis serve`. See [Server configuration](configuration.md).\n\n" +
		"| Setting | Flag | Default | Description |\n| --- | --- | --- | --- |\n")
	for _, key := range serve.Settings.Keys() {
		s := serve.Settings.Lookup(key)
		isFlag, value, text := "", fmt.Sprint(s.Default), s.Help
		if s.HasFlag {
			isFlag = "Yes"
		}
		if value = strings.Trim(value, "[]"); value != "" {
			value = "`" + value + "`"
		}
		fmt.Fprintf(&page, "| `%s` | %s | %s | %s%s |\n", key, isFlag, value, strings.ToUpper(text[:1]), text[1:])
	}
	goldentest.CompareFile(t, repositoryRoot+"/docs/reference/settings.md", page.String())
}

// TestEveryDeclaredSettingIsReachable detects a configuration that is missing from server.Config,
// or that server.Config holds by pointer. An operator could not set its fields.
func TestEveryDeclaredSettingIsReachable(t *testing.T) {
	declaration := regexp.MustCompile(`^\t+\w+ +\S+ +\x60.*\bkey:"([^",]+)`)
	var declared []string
	for _, file := range repositoryFiles(t, ".go") {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(repositoryRoot, file))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if match := declaration.FindStringSubmatch(line); match != nil {
				declared = append(declared, match[1])
			}
		}
	}
	slices.Sort(declared)
	if diff := cmp.Diff(declared, serve.Settings.Keys()); diff != "" {
		t.Errorf("settings differ (-declared +reachable from server.Config):\n%s", diff)
	}
}
