// Runs `oidc-provider` from MESHWORK_SIGN_IN_MODULES on loopback.

import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createRequire } from 'node:module';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';

export async function startProvider(t, clientId, page, settings = {}) {
  const { Provider } = await import(pathToFileURL(createRequire(join(resolve(process.env.MESHWORK_SIGN_IN_MODULES), 'from-here.js')).resolve('oidc-provider')));
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const key = generateKeyPairSync('ec', { namedCurve: 'P-256' }).privateKey.export({ format: 'jwk' });
  const provider = new Provider(issuer, {
    ...settings,
    clients: [{
      client_id: clientId,
      token_endpoint_auth_method: 'none',
      id_token_signed_response_alg: 'ES256',
      grant_types: ['authorization_code', 'refresh_token'],
      redirect_uris: [page],
    }],
    jwks: { keys: [{ ...key, use: 'sig', alg: 'ES256', kid: 'key' }] },
    features: {
      revocation: { enabled: true },
      resourceIndicators: {
        enabled: true,
        getResourceServerInfo: (_context, resource) => ({ scope: 'notes', audience: resource.slice(4), accessTokenFormat: 'jwt', jwt: { sign: { alg: 'ES256' } } }),
      },
    },
  });
  server.on('request', provider.callback());
  return issuer;
}
