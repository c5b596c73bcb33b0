package browse

import (
	"go/ast"
	"go/constant"
	"go/token"
	"math"
	"strconv"
	"strings"
)

// This file computes the values of constants. It does not use go/types, which has no limit on time
// or memory: forty lines that each double a string would exhaust the node's memory.

const (
	maxConstantText  = 64 << 10
	maxConstantBits  = 1024 // twice the Go compiler's limit for integer constants
	maxConstantDepth = 5000
	maxTypeChain     = 20
)

// constValue is the value of a constant expression. An expression that refers to another module
// cannot be fully evaluated. It is kept as a formula with only the known parts computed, such as
// "30 * time.Second".
type constValue struct {
	exact     constant.Value // the computed value, or nil if there is only a formula
	text      string         // the value or formula in Go syntax
	typ       string         // the type's name, or "" if untyped or unknown
	basic     string         // the underlying predeclared type, or "" if unknown
	compound  bool           // text needs parentheses when used as an operand
	isUnknown bool           // the expression is invalid, or evaluating it exceeded a limit
}

var unknownValue = constValue{isUnknown: true}

// untyped returns an untyped constant with the value x.
func untyped(x constant.Value) constValue { return constValue{}.withValue(x) }

// basicTypes lists the predeclared types of constants. The values are the precision that
// [constant.UnaryOp] needs to compute ^x: the size in bits for an unsigned type, and otherwise 0.
var basicTypes = map[string]uint{
	"uint8": 8, "byte": 8, "uint16": 16, "uint32": 32, "uint64": 64, "uint": 64, "uintptr": 64,
	"int8": 0, "int16": 0, "int32": 0, "rune": 0, "int64": 0, "int": 0,
	"float32": 0, "float64": 0, "string": 0, "bool": 0,
}

// withValue returns a constant with the type of v and the value x, converted to that type. It
// returns unknownValue if the conversion fails or x is too large.
func (v constValue) withValue(x constant.Value) constValue {
	switch {
	case v.basic == "string" && x.Kind() == constant.Int:
		code, _ := constant.Int64Val(x)
		x = constant.MakeString(string(rune(code)))
	case v.basic == "float32", v.basic == "float64":
		x = constant.ToFloat(x)
	case v.basic != "" && x.Kind() == constant.Float:
		x = constant.ToInt(x)
	}
	if x.Kind() == constant.Unknown || x.Kind() == constant.Int && constant.BitLen(x) > maxConstantBits {
		return unknownValue
	}

	v.exact, v.text = x, x.ExactString()
	if x.Kind() != constant.Float {
		return v
	}

	f, _ := constant.Float64Val(x)
	isOutOfRange := math.IsInf(f, 0) || f == 0 && constant.Sign(x) != 0
	if isOutOfRange || len(v.text) > maxConstantBits {
		// Reject extreme values. Computing 1e600000000 + 1, for example, would allocate 250 MB.
		return unknownValue
	}

	v.text = strconv.FormatFloat(f, 'g', -1, 64)
	if !strings.ContainsAny(v.text, ".e") {
		v.text += ".0"
	}
	return v
}

// operand returns the text of v for use inside a larger expression, in parentheses if necessary.
func (v constValue) operand() string {
	if v.compound {
		return "(" + v.text + ")"
	}
	return v.text
}

// hasUnknownType reports whether the underlying type of v is unknown, as for a type declared in
// another module. The results of / and ^ depend on that type.
func (v constValue) hasUnknownType() bool { return v.typ != "" && v.basic == "" }

// basicOf returns the predeclared type that underlies the named type, or "" if it is unknown.
func (s *scope) basicOf(name string) string {
	for i := 0; i < maxTypeChain && s.types[name] != ""; i++ {
		name = s.types[name]
	}
	if _, ok := basicTypes[name]; !ok {
		return ""
	}
	return name
}

// convert returns v converted to the named type.
func (s *scope) convert(v constValue, typ string) constValue {
	v.typ, v.basic = typ, s.basicOf(typ)
	if v.exact == nil {
		return v
	}
	return v.withValue(v.exact)
}

// nameOf returns x as "Name" or "pkg.Name", or "" if it is any other kind of expression.
func nameOf(x ast.Expr) string {
	switch x := ast.Unparen(x).(type) {
	case *ast.Ident:
		return x.Name
	case *ast.SelectorExpr:
		if pkg, ok := x.X.(*ast.Ident); ok {
			return pkg.Name + "." + x.Sel.Name
		}
	}
	return ""
}

// valueOf returns the value of a declared constant. It evaluates each constant only once.
func (e *Exports) valueOf(c *constDecl) constValue {
	if c.value != nil {
		return *c.value
	}
	// Store a placeholder first, so that a constant defined in terms of itself cannot recurse
	// forever.
	c.value = &unknownValue

	v := e.eval(c, c.expr)
	if c.typ != nil {
		v = c.scope.convert(v, e.asFormula(c.typ).text)
	}
	c.value = &v
	return v
}

// eval evaluates x, a subexpression of the constant declaration c.
func (e *Exports) eval(c *constDecl, x ast.Expr) (v constValue) {
	if e.budget <= 0 || e.depth == maxConstantDepth {
		return unknownValue
	}

	e.depth++
	defer func() {
		e.depth--
		// Recover here, because go/constant panics on invalid operations such as 1/0.
		if recover() != nil || !e.spend(len(v.text)) || len(v.text) > maxConstantText {
			v = unknownValue
		}
	}()

	switch x := x.(type) {
	case *ast.BasicLit:
		if x.Kind != token.IMAG && e.spend(len(x.Value)) {
			return untyped(constant.MakeFromLiteral(x.Value, x.Kind, 0))
		}
	case *ast.ParenExpr:
		return e.eval(c, x.X)
	case *ast.Ident, *ast.SelectorExpr:
		if name := nameOf(x); name != "" {
			return e.evalName(c, name)
		}
	case *ast.CallExpr:
		return e.evalCall(c, x)
	case *ast.UnaryExpr:
		return unaryValue(x.Op, e.eval(c, x.X))
	case *ast.BinaryExpr:
		return binaryValue(e.eval(c, x.X), x.Op, e.eval(c, x.Y))
	}
	return e.asFormula(x)
}

// asFormula returns a [constValue] that holds only the source text of x, without evaluating any
// part of it.
func (e *Exports) asFormula(x ast.Expr) constValue {
	if e.budget <= 0 || !e.spendOn(x) {
		return unknownValue
	}
	if name := nameOf(x); name != "" {
		return constValue{text: name}
	}
	return constValue{text: oneLine(x)}
}

// evalName evaluates "Name" or "pkg.Name" in the declaration c. A name that the module does not
// declare, such as time.Second, is returned as unevaluated text.
func (e *Exports) evalName(c *constDecl, name string) constValue {
	other := c.scope.constants[name]
	switch {
	case other != nil:
		return e.valueOf(other)
	case name == "iota":
		return untyped(constant.MakeInt64(int64(c.iota)))
	case name == "true", name == "false":
		return untyped(constant.MakeBool(name == "true"))
	case name == elided:
		return unknownValue
	}

	pkg, member, isQualified := strings.Cut(name, ".")
	if !isQualified {
		pkg, member = ".", name // the name may come from a dot import
	}

	for _, dir := range c.imports[pkg] {
		imported := e.scopeOf(dir)
		if !e.spend(len(dir)) || imported == nil || imported.constants[member] == nil {
			continue
		}

		v := e.valueOf(imported.constants[member])
		if isQualified && imported.types[v.typ] != "" {
			v.typ = pkg + "." + v.typ
		}
		return v
	}
	return constValue{text: name}
}

// evalCall evaluates a type conversion or a call to len. Any other call is returned as text, with
// only its arguments evaluated.
func (e *Exports) evalCall(c *constDecl, call *ast.CallExpr) constValue {
	var lastArg constValue
	var args []string
	for _, arg := range call.Args {
		lastArg = e.eval(c, arg)
		if lastArg.isUnknown {
			return lastArg
		}
		args = append(args, lastArg.text)
	}

	name := e.asFormula(call.Fun).text
	if len(args) == 1 && lastArg.exact != nil {
		if c.scope.basicOf(name) != "" {
			return c.scope.convert(lastArg, name)
		}
		if name == "len" {
			length := len(constant.StringVal(lastArg.exact))
			return constValue{typ: "int", basic: "int"}.withValue(constant.MakeInt64(int64(length)))
		}
	}
	return constValue{text: name + "(" + strings.Join(args, ", ") + ")"}
}

// unaryValue evaluates "op x".
func unaryValue(op token.Token, x constValue) constValue {
	if x.exact == nil || op == token.XOR && x.hasUnknownType() {
		return constValue{text: op.String() + x.operand(), typ: x.typ, isUnknown: x.isUnknown}
	}
	return x.withValue(constant.UnaryOp(op, x.exact, basicTypes[x.basic]))
}

// binaryValue evaluates "x op y".
func binaryValue(x constValue, op token.Token, y constValue) constValue {
	if x.isUnknown || y.isUnknown {
		return unknownValue
	}

	typed := x // the operand that determines the type of the result
	if x.typ == "" {
		typed = y
	}
	isFormula := x.exact == nil || y.exact == nil
	if isFormula || op == token.QUO && typed.hasUnknownType() {
		return constValue{text: x.operand() + " " + op.String() + " " + y.operand(), compound: true}
	}

	switch op {
	case token.SHL, token.SHR:
		count, ok := constant.Uint64Val(constant.ToInt(y.exact))
		if !ok || count > maxConstantBits {
			return unknownValue
		}
		return x.withValue(constant.Shift(constant.ToInt(x.exact), op, uint(count)))
	case token.EQL, token.NEQ, token.LSS, token.LEQ, token.GTR, token.GEQ:
		return untyped(constant.MakeBool(constant.Compare(x.exact, op, y.exact)))
	case token.QUO:
		x, y = typed.withValue(x.exact), typed.withValue(y.exact)
		if x.isUnknown || y.isUnknown {
			return unknownValue
		}
		if x.exact.Kind() == constant.Int && y.exact.Kind() == constant.Int {
			op = token.QUO_ASSIGN // this is how go/constant selects integer division
		}
	}
	return typed.withValue(constant.BinaryOp(x.exact, op, y.exact))
}
