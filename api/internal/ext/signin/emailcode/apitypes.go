package emailcode

type emailChallenge struct {
	EmailToken string `json:"email_token" doc:"token to send with the code"`
	ExpiresIn  int    `json:"expires_in" doc:"lifetime of the code, in seconds"`
}
