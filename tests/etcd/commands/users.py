"""Users, roles and `auth enable` without TLS."""

from commands.shell import Shell


def management(shell: Shell) -> None:
    shell.each("""
        auth status
        auth disable
        get nothing --user=nobody:secret
        auth enable
        role add reader
        role add reader # again
        role grant-permission reader read k/ --prefix
        role grant-permission reader write a c
        role grant-permission reader readwrite x --from-key
        role grant-permission reader read 'b*'
        role grant-permission nobody read k
        role get reader
        role list
        user add alice:secret
        user add alice:other
        user add bob --no-password
        user grant-role alice reader
        user grant-role alice nothing
        user grant-role nobody reader
        user grant-role bob reader
        user get alice --detail
        user list
        user revoke-role alice reader
        user revoke-role alice reader # again
        role revoke-permission reader k/
        role revoke-permission reader k/ --prefix
        role delete reader
        user get bob
        user delete bob
        user delete bob # again
    """)
    shell.run("user passwd alice --interactive=false", "other\n")
    shell.run("user delete alice")


def logins(shell: Shell) -> None:
    shell.each("""
        user add root:secret
        user add app:secret
        role add app
        role grant-permission app readwrite u/a u/c
        role grant-permission app read u/c u/e
        role grant-permission app write u/w
        user grant-role app app
        auth enable
        get u/a # without a user
        user list # without a user
        get u/a --user=app:wrong
    """)
    app = shell.using("--user=app:secret")
    app.each("""
        put u/a 1
        put u/c 1
        put u/w 1
        put u/w 2 --prev-kv
        get u/w
        get u/a u/e
        get u/a u/f
        del u/a u/d
        del u/a u/c
        watch u/w
        lock u/b --ttl=600 echo held
        user get app
        user get root
        role get app
        role add other
        auth disable # as app
    """)
    app.run("txn # compares what it may not read", 'value("u/w") = "1"\n\nget u/a\n\n\n')
    shell.using("--user=root:secret").each("""
        get u/w # as root
        user delete root
        user revoke-role root root
        role delete root
        auth disable
    """)
    shell.run("del u/w")
