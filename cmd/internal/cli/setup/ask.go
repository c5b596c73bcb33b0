package setup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"modmirror/mirror/base/printable"
)

// Ask prompts for each answer that is still missing, and repeats a question if the answer is
// invalid.
func (a *Answers) Ask(ctx context.Context, in io.Reader, out io.Writer) error {
	lines := bufio.NewScanner(in)
	fmt.Fprintln(out, "Press Enter to accept the answer in brackets.")

	for i := range a.questions() {
		q := a.questions()[i] // an earlier answer may have changed the question
		isGiven := a.given[q.flag] && q.validate() == nil
		if isGiven || !a.applies(q) {
			continue
		}
		if err := q.ask(ctx, lines, out); err != nil {
			return err
		}
	}
	return nil
}

// ask prompts the operator until the answer is valid.
func (q question) ask(ctx context.Context, lines *bufio.Scanner, out io.Writer) error {
	for {
		fmt.Fprint(out, q.prompt())
		line, err := readLine(ctx, lines)
		if err != nil {
			return fmt.Errorf("nothing was written: %w", err)
		}

		q.reset()
		if strings.TrimSpace(line) != "" {
			q.setAnswer(line)
		}

		err = q.validate()
		if err == nil {
			return nil
		}
		fmt.Fprintf(out, "  %v\n", err)
	}
}

func (q question) prompt() string {
	text := "\n" + q.wording + "\n" + q.flag
	switch {
	case q.required:
		return text + ": "
	case q.flag == "upstream":
		return text + " [the public proxy]: "
	case q.defaultValue != "":
		return text + " [" + q.defaultValue + "]: "
	}
	return text + " [none]: "
}

// readLine reads one line, or returns early if ctx is cancelled. A read from a terminal cannot be
// interrupted, so in that case the reading goroutine remains until the process exits.
func readLine(ctx context.Context, lines *bufio.Scanner) (string, error) {
	scanned := make(chan bool, 1)
	go func() { scanned <- lines.Scan() }()
	select {
	case <-ctx.Done():
		return "", context.Cause(ctx)
	case ok := <-scanned:
		if !ok {
			return "", errors.Join(errors.New("the input ended before the last question"), lines.Err())
		}
		return lines.Text(), nil
	}
}

// Arguments returns command-line flags that reproduce these answers, quoted for a shell.
func (a *Answers) Arguments() string {
	var words []string
	for _, q := range a.questions() {
		if !q.isAnswered() {
			continue
		}

		// Write a list as one comma-separated value if the flag would split it into the same number
		// of items again. Otherwise repeat the flag for each item.
		items := q.items()
		if len(items) > 1 && len(q.split(q.String())) == len(items) {
			items = []string{q.String()}
		}
		for _, item := range items {
			words = append(words, "--"+q.flag, printable.Shell(item))
		}
	}
	return strings.Join(words, " ")
}
