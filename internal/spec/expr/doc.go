// Package expr compiles the expressions in declarations: placement rules and the conditions of reflexes. They are in
// CEL, the Common Expression Language, wrapped so that nothing outside this package depends on its library.
//
// An invalid expression is refused when it is declared, with the line and column of the
// error. Syntax, types, size and the greatest cost are all known by then. The cost is
// bounded again during evaluation.
//
// The package is pure: equal expressions over equal labels give equal results
// on every host. Compiled expressions are immutable and may be used by several
// goroutines at once.
package expr
