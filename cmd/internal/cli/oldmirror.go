package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/replicate/peer"
)

// refuseOldMirror returns an error if target is the client port of a release that is too old. It is
// for requests with parameters that such a release would silently ignore or misread.
func refuseOldMirror(cmd *cobra.Command, target *client.Target) error {
	remote, err := target.UsesServer()
	if err != nil {
		return err
	}
	if !remote {
		return nil // the handshake of the internal port checks the release
	}

	// This keeps a token from a pipe for the command's own request.
	if _, err := target.Server.Credential(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(cmd.Context(), 2*time.Second)
	defer cancel()
	status, _, err := fetchStatus(ctx, target)
	if err != nil {
		return nil // the command's own request reports a fault that lasts
	}
	return peer.CheckRelease(status.Version, cmd.Root().Version)
}
