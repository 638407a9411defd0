// Package syntax parses and checks the strings in declarations: names, placeholders, signals, capabilities and addresses.
package syntax
