"""Serves Barbican's API on a port of the loopback address, with the settings in `~/barbican.conf`.

There is no Keystone, so the server trusts the headers that Keystone's middleware would set.
"""

import sys
from wsgiref.simple_server import make_server

from barbican.api.app import create_main_app, create_version_app
from barbican.api.middleware.context import ContextMiddleware
from barbican.api.middleware.microversion import MicroversionMiddleware
from paste.urlmap import URLMap

routes = URLMap()
routes["/"] = MicroversionMiddleware(create_version_app({}))
routes["/v1"] = ContextMiddleware(MicroversionMiddleware(create_main_app({})))
make_server("127.0.0.1", int(sys.argv[1]), routes).serve_forever()
