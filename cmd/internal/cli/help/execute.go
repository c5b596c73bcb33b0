package help

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
)

// Execute parses the command line and runs the selected subcommand of root. It returns
// [config.ErrUsage] for an unknown command or flag, or a wrong number of arguments. An unknown
// command is an error even with --help.
func Execute(ctx context.Context, root *cobra.Command) error {
	// Cobra's help function cannot return an error, so it stores one in this variable.
	var helpErr error
	root.SilenceUsage, root.SilenceErrors = true, true
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		helpErr = unknownCommand(cmd, cmd.Flags().Args())
		if helpErr == nil {
			fmt.Fprint(cmd.OutOrStdout(), Text(cmd))
		}
	})
	root.SetFlagErrorFunc(flagError)

	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	wrapArgChecks(root)

	if err := root.ExecuteContext(ctx); err != nil {
		return err
	}
	return helpErr
}

// wrapArgChecks wraps the argument validation of c and all its subcommands, so that invalid
// arguments are reported as usage errors.
func wrapArgChecks(c *cobra.Command) {
	for _, sub := range c.Commands() {
		wrapArgChecks(sub)
	}

	c.InitDefaultHelpFlag() // otherwise cobra reads "serve" in "--help serve" as the flag's value
	check := c.Args
	if check == nil {
		check = cobra.NoArgs
	}

	c.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case cmd.Name() == "help":
			topic, rest, err := cmd.Root().Find(args)
			return cmp.Or(err, unknownCommand(topic, rest))
		case cmd.HasSubCommands():
			return unknownCommand(cmd, args)
		}

		err := check(cmd, args)
		if err == nil {
			return nil
		}

		reason := err.Error()
		if len(args) == 0 {
			reason = "missing argument"
		}
		// If there are too many arguments, name the first extra argument. It follows the longest
		// prefix of args that passes the check.
		for n := range args {
			if check(cmd, args[:n]) == nil {
				reason = fmt.Sprintf("unexpected argument %q", args[n])
			}
		}
		return config.Errorf("%s; usage: %s; see %s --help", reason, cmd.UseLine(), cmd.CommandPath())
	}
}

// unknownCommand returns an error if cmd has subcommands and args matched none of them.
func unknownCommand(cmd *cobra.Command, args []string) error {
	if !cmd.HasSubCommands() || len(args) == 0 {
		return nil
	}

	return config.Errorf("unknown command %q%s; see %s --help",
		args[0], suggestCommand(cmd, args[0]), cmd.CommandPath())
}

func flagError(cmd *cobra.Command, err error) error {
	if err := unknownCommand(cmd, cmd.Flags().Args()); err != nil {
		return err
	}

	reason := err.Error()
	if e, ok := errors.AsType[*pflag.NotExistError](err); ok {
		// Go users often write -listen for --listen, which pflag parses as a group of shorthands.
		name := cmp.Or(e.GetSpecifiedShortnames(), e.GetSpecifiedName())
		reason += suggestFlag(cmd, name)
	}
	if e, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		reason = fmt.Sprintf("--%s %q: %v", e.GetFlag().Name, e.GetValue(), config.ValueError(e.GetFlag(), err))
	}
	return config.Errorf("%s; see %s --help", reason, cmd.CommandPath())
}
