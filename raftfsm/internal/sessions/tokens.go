package sessions

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// PutToken applies a [command.PutToken].
func PutToken(tx *txn.Tx, op *command.PutToken) (txn.Result, error) {
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	if first := op.Token.First; first != [32]byte{} {
		t, ok, err := tables.Tokens.In(tx.App).Get(tx.Batch, first)
		if err != nil {
			return txn.Result{}, err
		}
		if !ok {
			return txn.Result{}, command.Reject(fault.InvalidGrant, "session has expired or was revoked")
		}
		// The first token of a session must remain valid at least as long as every token that is
		// later obtained by refreshing the session. Extend its lifetime if necessary.
		if t.Expires != 0 && (op.Token.Expires == 0 || op.Token.Expires > t.Expires) {
			t.Expires = op.Token.Expires
			writeToken(tx, first, &t)
		}
	}
	writeToken(tx, op.Hash, &op.Token)
	return txn.Result{}, admitToken(tx, op.Hash, &op.Token)
}

// admitToken must be called for each new token. Once an application has used its allowance for
// tokens, a new token displaces one of the same account and purpose. Rejecting it would let one
// user prevent all sign-ins.
func admitToken(tx *txn.Tx, hash [32]byte, t *entity.Token) error {
	if err := joinEpoch(tx, hash, t); err != nil {
		return err
	}
	if !tx.Ledger.Exceeds(tx.App, tables.TokenBytes) {
		return nil
	}
	// These links can release an address, so the account's holder must not be able to remove them.
	// The rate limits for emails bound their number.
	if t.Address != "" && (t.Purpose == entity.TokenResetPassword || t.Purpose == entity.TokenVerifyEmail) {
		return nil
	}
	lists := tables.ExtraTokens.In(tx.App).Of(t.Principal)
	extra, _, err := lists.Get(tx.Batch, byte(t.Purpose))
	if err != nil {
		return err
	}
	if slices.Contains(extra, hash) {
		return nil
	}
	if at := slices.Index(extra, t.First); at >= 0 { // A refreshed session needs its first token.
		extra = append(slices.Delete(extra, at, at+1), t.First)
	}
	if len(extra) >= entity.MaxExtraTokens {
		at, err := indexOfInvalid(tx, t.Principal, extra)
		if err != nil {
			return err
		}
		if at < 0 { // Only a valid token can still be accepted from a cache.
			at = 0
			tx.TouchPrincipals()
		}
		if err := evictTokens(tx, t.Principal, extra[at:at+1]); err != nil {
			return err
		}
		extra = slices.Delete(extra, at, at+1)
	}
	lists.Put(tx.Batch, byte(t.Purpose), append(extra, hash))
	return nil
}

// indexOfInvalid returns the index of the first revoked or expired token, or -1 if there is none.
func indexOfInvalid(tx *txn.Tx, account entity.ID, hashes entity.ExtraTokens) (int, error) {
	password, _, err := tables.Credentials.In(tx.App).Of(account).Get(tx.Batch, entity.CredentialPassword)
	if err != nil {
		return 0, err
	}
	for i, hash := range hashes {
		t, valid, err := storage.ReadSessionToken(tx.Batch, tx.App, hash)
		if err != nil {
			return i, err
		}
		expired := t.Expires != 0 && t.Expires < tx.Time
		revoked := t.HasSession() && password.RevokedBefore != 0 && t.Created <= password.RevokedBefore
		if !valid || expired || revoked {
			return i, nil
		}
	}
	return -1, nil
}

// evictTokens deletes tokens of an account, and the sessions that they started.
func evictTokens(tx *txn.Tx, account entity.ID, hashes entity.ExtraTokens) error {
	for _, hash := range hashes {
		tables.Tokens.In(tx.App).Delete(tx.Batch, hash)
		if err := removeSession(tx, tx.App, account, hash); err != nil {
			return err
		}
	}
	return nil
}

// removeExtraTokens deletes the [entity.ExtraTokens] of a deleted account.
func removeExtraTokens(tx *txn.Tx, account entity.ID) error {
	if tx.Ledger.Quota(tx.App) == 0 {
		return nil
	}
	table := tables.ExtraTokens.In(tx.App).Of(account)
	lists, err := tables.Values(tx.Batch, table)
	if err != nil {
		return err
	}
	if len(lists) == 0 {
		return nil
	}
	tx.Batch.DeleteRange(table.Range(tx.Partition))
	tx.TouchPrincipals()
	return evictTokens(tx, account, slices.Concat(lists...))
}

func writeToken(tx *txn.Tx, hash [32]byte, t *entity.Token) {
	tables.Tokens.In(tx.App).Put(tx.Batch, hash, *t)
}

// TakeCode applies a [command.TakeCode].
func TakeCode(tx *txn.Tx, op *command.TakeCode) (txn.Result, error) {
	code, ok, err := tables.Tokens.In(tx.App).Get(tx.Batch, op.Code)
	if err != nil {
		return txn.Result{}, err
	}
	if !ok || code.Purpose != entity.TokenCode {
		return txn.Result{}, nil
	}
	if code.First != [32]byte{} {
		return RevokeToken(tx, &command.RevokeToken{Hash: code.First})
	}
	password, _, err := tables.Credentials.In(tx.App).Of(code.Principal).Get(tx.Batch, entity.CredentialPassword)
	if err != nil {
		return txn.Result{}, err
	}
	expired := tx.Time >= code.Expires
	revoked := code.Created <= password.RevokedBefore
	if expired || revoked {
		return txn.Result{}, nil
	}
	token := code
	token.Purpose = entity.TokenAccess
	token.Created = max(tx.Time, code.Created)
	token.Expires = op.Expires
	writeToken(tx, op.Token, &token)
	// If a client reuses this authorization code, the token that was issued for the code must be
	// revoked. Keep the code until that token expires, so that reuse can be detected.
	code.First, code.Expires = op.Token, op.Expires
	writeToken(tx, op.Code, &code)
	return txn.Result{Outcome: command.Outcome{Created: true}}, admitToken(tx, op.Token, &token)
}

// RevokeToken applies a [command.RevokeToken].
func RevokeToken(tx *txn.Tx, op *command.RevokeToken) (txn.Result, error) {
	t, ok, err := tables.Tokens.In(tx.App).Get(tx.Batch, op.Hash)
	if err != nil || !ok {
		return txn.Result{}, err
	}
	tables.Tokens.In(tx.App).Delete(tx.Batch, op.Hash)
	// Deleting the session's first token revokes every token that was obtained by refreshing it.
	if t.Purpose == entity.TokenAccess && t.First != [32]byte{} {
		tables.Tokens.In(tx.App).Delete(tx.Batch, t.First)
	}
	tx.TouchPrincipals()
	if !t.HasSession() {
		return txn.Result{}, nil
	}
	first := t.SessionStart(op.Hash)
	if err := endLinks(tx, t.Principal, entity.SessionID(first)); err != nil {
		return txn.Result{}, err
	}
	return txn.Result{}, removeSession(tx, tx.App, t.Principal, first)
}

// TouchToken applies a [command.TouchToken].
func TouchToken(tx *txn.Tx, op *command.TouchToken) (txn.Result, error) {
	t, ok, err := tables.Tokens.In(tx.App).Get(tx.Batch, op.Hash)
	if err != nil || !ok {
		return txn.Result{}, err
	}
	next := t
	next.Accessed = max(t.Accessed, op.Accessed)
	next.Inactive = max(t.Inactive, op.Inactive)
	if next == t {
		return txn.Result{}, nil
	}
	writeToken(tx, op.Hash, &next)
	return txn.Result{}, nil
}

// ExpireTokens deletes expired tokens. It checks each token again because the token may have
// changed since the command was proposed. Caches need no invalidation, because a cached token is
// rejected once it has expired.
func ExpireTokens(tx *txn.Tx, op *command.ExpireTokens) (txn.Result, error) {
	if err := tx.Afford(work.Of(len(op.Tokens), txn.PriceGet+txn.PriceSet)); err != nil {
		return txn.Result{}, err
	}
	for i := range op.Tokens {
		ref := &op.Tokens[i]
		if ref.App == entity.NoApp || !tx.IsActive(ref.App) {
			continue
		}
		t, ok, err := tables.Tokens.In(ref.App).Get(tx.Batch, ref.Hash)
		if err != nil {
			return txn.Result{}, fmt.Errorf("read token of application %d: %w", ref.App, err)
		}
		if ok && t.Expires != 0 && t.Expires < op.Before {
			tables.Tokens.In(ref.App).Delete(tx.Batch, ref.Hash)
			if err := removeSession(tx, ref.App, t.Principal, ref.Hash); err != nil {
				return txn.Result{}, err
			}
		}
	}
	return txn.Result{}, nil
}
