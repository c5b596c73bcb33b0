package setup

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"unicode"

	"modmirror/cmd/internal/config"
)

// question describes one input of "modmirror init". It can be answered with a flag or at an
// interactive prompt, and is parsed the same way in both cases.
type question struct {
	flag      string
	wording   string // the question at the prompt
	text      string // the help of the flag; a `quoted` word is the value's placeholder
	dependsOn string // the question applies only if this flag has a value
	required  bool   // an answer is needed, if the question applies

	value             *string // where a single answer is stored; nil if list is used instead
	defaultValue      string  // the default answer
	yesValue, noValue string  // the values to store if the operator answers "yes" or "no"

	list  *[]string
	split func(string) []string // splits an answer into list items
	// If keepsNo is true, an answer such as "none" stays in the list instead of being dropped, so
	// that checkAll can validate it.
	keepsNo bool

	isPath   bool                 // the answer names a file on this machine
	check    func(string) error   // validates the value, or each item; may be nil
	checkAll func([]string) error // validates a list that is not empty; may be nil
}

func meansNo(s string) bool { return config.MeansNo(s) || s == "-" || s == "0" || s == "[none]" }

func meansYes(s string) bool {
	return slices.Contains([]string{"yes", "y", "true", "on", "enable", "enabled"}, strings.ToLower(s))
}

func (q question) reset() {
	if q.value != nil {
		*q.value = q.defaultValue
	} else {
		*q.list = nil
	}
}

// setAnswer stores the operator's answer. If the question takes a list, the new items are appended
// to it.
func (q question) setAnswer(text string) {
	if q.value != nil {
		*q.value = q.normalize(text)
		return
	}

	for _, item := range q.split(config.Unquote(text)) {
		if value := q.normalize(item); value != "" {
			*q.list = append(*q.list, value)
		}
	}
}

// normalize converts the operator's input to the value to store. It removes quotes, translates
// words for yes and no, and expands ~ in paths.
func (q question) normalize(text string) string {
	word := config.Unquote(text)
	switch {
	case meansNo(word) && !q.keepsNo:
		return q.noValue
	case meansYes(word) && q.yesValue != "":
		return q.yesValue
	case q.isPath:
		return config.ReadPath(text)
	}
	return word
}

// items returns the answer as a list, even if the question takes a single value. An empty answer
// gives an empty list.
func (q question) items() []string {
	switch {
	case q.value == nil:
		return *q.list
	case *q.value == "":
		return nil
	}
	return []string{*q.value}
}

func (q question) String() string { return strings.Join(q.items(), ",") }

func (q question) isAnswered() bool { return q.String() != "" && q.String() != q.defaultValue }

func (q question) validate() error {
	items := q.items()
	if len(items) == 0 && q.required {
		return errors.New("a value is needed")
	}

	for _, item := range items {
		if err := q.validateItem(item); err != nil {
			return err
		}
	}

	if len(items) == 0 || q.checkAll == nil {
		return nil
	}
	return q.checkAll(items)
}

func (q question) validateItem(item string) error {
	switch {
	case strings.ContainsFunc(item, func(r rune) bool { return !unicode.IsPrint(r) }):
		return errors.New("the value has a line break or another invisible character")
	case strings.HasPrefix(item, "--"):
		return fmt.Errorf("the value is missing before %.100s", item)
	case meansYes(item) && q.yesValue == "" && len(q.items()) == 1:
		return fmt.Errorf("%q is not enough: give the %s", item, strings.ReplaceAll(q.text, "`", ""))
	case q.check == nil:
		return nil
	}
	return q.check(item)
}

// answerFlag adapts a question to the pflag.Value interface. Repeating the flag appends to a list.
// For a single value, a conflicting repetition is an error.
type answerFlag struct {
	question
	given map[string]bool
}

func (f *answerFlag) Type() string { return "answer" }

func (f *answerFlag) Set(text string) error {
	if f.value != nil && f.given[f.flag] && f.normalize(text) != *f.value {
		return errors.New("the flag is given twice, and takes only one value")
	}

	f.given[f.flag] = true
	f.setAnswer(text)
	return nil
}

func splitList(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) })
}

// splitFiles splits a comma-separated list of files, unless the whole string is the name of a file.
func splitFiles(s string) []string {
	if _, err := os.Stat(config.ReadPath(s)); err == nil {
		return []string{s}
	}
	return strings.Split(s, ",")
}
