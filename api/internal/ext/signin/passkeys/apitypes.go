package passkeys

import "github.com/trellisdb/trellis/api/internal/base/route"

type passkeyOptions struct {
	PublicKey route.Object `json:"publicKey" doc:"options for navigator.credentials"`
}

type addPasskeyRequest struct {
	Credential route.Object `json:"credential" doc:"WebAuthn attestation"`
	Name       string       `json:"name,omitempty" doc:"label of the passkey"`
}

type renamePasskeyRequest struct {
	Name string `json:"name" doc:"label of the passkey"`
}
