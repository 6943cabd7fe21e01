package command

import "github.com/trellisdb/trellis/storage/work"

// MeteredProtocol is the protocol version that introduced [Command.Budget].
const MeteredProtocol = 10

// Budgets of commands.
const (
	// DefaultBudget is the budget that a node gives to every command that it proposes.
	DefaultBudget = 250 * work.Millisecond
	// MinBudget is the smallest valid budget.
	MinBudget = 100 * work.Microsecond

	maxBudget = 1 << 50 // prevents overflows
)
