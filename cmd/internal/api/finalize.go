package api

// FinalizeRequest is a request to end the rollback window of an upgrade.
type FinalizeRequest struct {
	By     string `json:"by"`
	DryRun bool   `json:"dryRun"`
}
