package cli

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
)

// operatorClient sends the requests of a command to either port of a mirror.
type operatorClient struct{ *client.Target }

func adminFlags(cmd *cobra.Command) *operatorClient { return &operatorClient{client.TargetFlags(cmd)} }

// ask is [client.Target.Ask] with the context of cmd.
func (a *operatorClient) ask(cmd *cobra.Command, method, path string, request, response any) error {
	err := a.Ask(cmd.Context(), method, path, request, response)
	if errors.Is(err, artifact.ErrPolicy) { // the reason is enough, without the name of the class
		return errors.New(strings.TrimSuffix(err.Error(), ": "+artifact.ErrPolicy.Error()))
	}
	return err
}
