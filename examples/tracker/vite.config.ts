import { defineConfig } from 'vite'

export default defineConfig({
  // The SDK is linked from this repository, where it has its own copy of React for its tests.
  resolve: { dedupe: ['react'] },
  build: {
    rollupOptions: {
      // The "use client" directive of the hooks matters only for server-side rendering.
      onwarn: (warning, warn) => warning.message.includes('use client') || warn(warning),
    },
  },
})
