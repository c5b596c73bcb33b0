package cli

import (
	"io"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
)

// nodeAccount returns the account of the node whose settings [loadNodeSettings] has put into fs. It
// returns nil if that is unknown.
func nodeAccount(fs *pflag.FlagSet) *config.Account {
	inUnit := sameFile(valueIfSet(fs, "config"), config.SystemUnit.Config)
	if n := findLocalNode(fs, io.Discard); n != nil && n.started.User != nil {
		return &config.Account{User: *n.started.User, InUnit: inUnit}
	}

	if inUnit {
		return config.ServiceAccount()
	}
	return nil
}
