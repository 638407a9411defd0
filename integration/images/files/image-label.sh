#!/bin/sh
# Prints the user id and the version. A database reports them to Ask from one of its settings.
echo "$(id -u) $(cat /version 2>/dev/null)"
