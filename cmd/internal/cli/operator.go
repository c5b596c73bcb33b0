package cli

import (
	"errors"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
)

// adminClient sends a command's requests to a mirror, using its client port or its internal
// port.
type adminClient struct{ *client.Target }

// adminFlags declares the flags that select a mirror, and returns a client for that mirror.
func adminFlags(cmd *cobra.Command) *adminClient { return &adminClient{client.TargetFlags(cmd)} }

// ask calls [client.Target.Ask] with the command's context.
func (a *adminClient) ask(cmd *cobra.Command, method, path string, request, response any) error {
	err := a.Ask(cmd.Context(), method, path, request, response)
	// Strip the generic ErrPolicy suffix, since the message already gives the specific reason.
	if errors.Is(err, artifact.ErrPolicy) {
		return errors.New(artifact.WithoutClass(err.Error(), artifact.ErrPolicy))
	}
	return err
}
